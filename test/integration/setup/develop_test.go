package setup

import (
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/goccy/go-yaml"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// developer follows the guide "Develop and test".
type developer struct {
	*reader
	shop      *site.Site
	server    *site.Site // the database postgres
	guide     string
	migration string
}

func newDeveloper(t *testing.T) developer {
	pg := site.Postgres(t, servers.PostgresOptions{})
	shop := site.On(t, pg)
	env := []string{"PATH=" + pathWithWalferry(t), "DSN=" + shop.DSN, "WALFERRY_ADMIN_LISTEN=" + servers.HeldAddr(t)}
	d := developer{
		reader: &reader{T: t, dir: shop.Dir, env: env},
		shop:   shop,
		server: &site.Site{T: t, DSN: pg.DSN("postgres")},
	}
	d.guide = d.read(manual + "guides/develop.md")
	d.migration = d.blocks(d.section(d.guide, "Set up"), "sql", 1)[0]
	return d
}

// migrate creates the outbox with one row, whose payload is a text.
func (d developer) migrate(seed string) {
	d.shop.Exec(d.migration)
	d.write(seed)
}

func (d developer) write(text string) {
	d.shop.Exec("INSERT INTO outbox (aggregatetype, aggregateid, type, payload) VALUES ($1, 'a', 'placed', to_json($2::text))", d.shop.Name, text)
}

func (d developer) recreateDatabase() {
	d.server.AwaitQuery("0", "SELECT count(*) FROM pg_replication_slots WHERE active")
	d.server.Exec("DROP DATABASE " + d.shop.Name + " WITH (FORCE)")
	d.server.Exec("CREATE DATABASE " + d.shop.Name)
}

// checkEvents follows "Check events in a test". The file must then have the events with these texts, and that of the guide.
func (d developer) checkEvents(texts ...string) {
	d.Helper()
	section := d.section(d.guide, "Check events in a test")
	d.shop.Exec(d.blocks(section, "sql", 1)[0])
	script := d.blocks(section, "sh", 1)[0]
	if _, err := exec.LookPath("psql"); err != nil { // it is not among the servers' binaries
		query := regexp.MustCompile(`\$\(psql "\$DSN" -Atc '(.*)'\)`).FindStringSubmatch(script)
		script = strings.Replace(script, query[0], d.shop.Query(query[1]), 1)
	}
	d.run(script)

	path := filepath.Join(d.dir, "events.ndjson")
	got := strings.Split(strings.TrimSpace(d.read(path)), "\n")
	want := append(texts, "OrderPlaced")
	if len(got) != len(want) {
		d.Fatalf("got the events %q, want %q", got, want)
	}
	for i := range want {
		if !strings.Contains(got[i], want[i]) {
			d.Fatalf("got the events %q, want %q", got, want)
		}
	}
	d.check(os.Remove(path))
}

func TestDevelopWithAFile(t *testing.T) {
	t.Parallel()
	d := newDeveloper(t)
	d.migrate("first-seed")
	d.run(d.blocks(d.section(d.guide, "Set up"), "sh", 2)[1]) // the first sets DSN
	d.checkEvents("first-seed")

	d.shop.Exec("TRUNCATE outbox")
	d.checkEvents()

	afterReset := d.blocks(d.section(d.guide, "Reset the database"), "sh", 1)[0]
	d.recreateDatabase()
	d.migrate("seed-of-a-new-database")
	d.run(afterReset)
	d.checkEvents("seed-of-a-new-database")

	d.write("event-of-the-old-schema")
	d.shop.Exec("DROP SCHEMA public CASCADE; CREATE SCHEMA public")
	d.migrate("seed-of-a-new-schema")
	d.run(afterReset)
	d.checkEvents("event-of-the-old-schema", "seed-of-a-new-schema")

	// The servers' binaries have no pg_restore. With --clean, it drops the table, creates it, and fills it.
	d.shop.Exec("DROP TABLE outbox")
	d.migrate("event-of-production")
	d.run(d.blocks(d.section(d.guide, "Copy production to staging"), "sh", 1)[0])
	d.checkEvents()
}

func TestDevelopSetsUpWithoutAWarning(t *testing.T) {
	t.Parallel()
	d := newDeveloper(t)
	d.shop.Exec(d.migration)
	configNew, initialize, _ := strings.Cut(d.blocks(d.section(d.guide, "Set up"), "sh", 2)[1], "\n")
	d.run(configNew)
	site.Launch(t, d.shell(initialize), io.Discard).ExitBriefly()
	file := d.read(filepath.Join(d.dir, "walferry.yaml"))
	for _, option := range []string{"audit: true", "order_column: walferry_order"} {
		if !strings.Contains(file, "  "+option) {
			t.Errorf("got this file, want %s:\n%s", option, file)
		}
	}
	d.write("seed")
	d.shop.AwaitQuery("7", `SELECT substr(id::text, 15, 1) FROM outbox
		WHERE abs(extract(epoch FROM walferry_order) - ('x' || translate(left(id::text, 13), '-', ''))::bit(48)::bigint / 1000) < 60`)
}

func TestTheFileIsDeletedWhileWalferryRuns(t *testing.T) {
	t.Parallel()
	d := newDeveloper(t)
	d.migrate("seed")
	d.run(d.blocks(d.section(d.guide, "Set up"), "sh", 2)[1])
	bridge := site.Launch(t, d.shell("exec walferry run"), io.Discard)
	awaitEvent := func(text string) {
		site.Await(t, "the event of "+text, func() error { return d.shell("grep " + text + " events.ndjson").Run() })
	}
	d.write("first-test") // init has published the seed, so only this shows that the bridge has opened the file
	awaitEvent("first-test")
	d.run("rm events.ndjson")
	d.write("second-test")
	awaitEvent("second-test")
	bridge.Stop()
}

// The commands of the guide's containers run as processes, with the addresses of the test's servers.
func TestDevelopWithCompose(t *testing.T) {
	t.Parallel()
	d := newDeveloper(t)
	topic := "outbox.event." + d.shop.Name
	kafka := &site.Deployment{Site: d.shop, Broker: brokers.KafkaTopic(d.shop, topic)}
	section := d.section(d.guide, "Add a Compose service")
	var compose struct {
		Services map[string]struct{ Command, Volumes []string }
	}
	d.check(yaml.Unmarshal([]byte(d.blocks(section, "yaml", 1)[0]), &compose))
	inContainer := func(service string, args ...string) string {
		file, _, _ := strings.Cut(compose.Services[service].Volumes[0], ":")
		return "WALFERRY_DEFAULT_CONFIG=" + file + " exec walferry " + strings.Join(args, " ")
	}
	up := func(want string) {
		d.run(inContainer("walferry-init", compose.Services["walferry-init"].Command...))
		bridge := site.Launch(t, d.shell(inContainer("walferry", compose.Services["walferry"].Command...)), io.Discard)
		bridge.AwaitOutput("streaming")
		kafka.ExpectIn(topic, want)
		bridge.Stop()
	}

	d.migrate("a1")
	d.run(strings.Replace(d.blocks(section, "sh", 1)[0], "kafka:9092", strings.Join(site.Kafka(t), ","), 1))
	up("a1")
	d.write("a2")
	up("a1 a2")

	d.recreateDatabase()
	d.migrate("a3")
	afterReset := regexp.MustCompile("`docker compose run --rm (\\S+) ([^`]+)`").FindStringSubmatch(section)
	if afterReset == nil {
		t.Fatal("found no command for a reset")
	}
	d.run(inContainer(afterReset[1], afterReset[2]))
	d.write("a4")
	up("a1 a2 a3 a4")
}
