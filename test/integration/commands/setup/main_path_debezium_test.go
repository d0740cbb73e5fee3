package setup

import (
	"io"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/internal/testkit/site"
)

// playDebezium creates the objects of a connector, and holds its slot. The part debezium runs the real program.
func (r *reader) playDebezium() *pgconn.PgConn {
	r.sql(`CREATE TABLE outboxevent (id uuid PRIMARY KEY, aggregatetype text NOT NULL, aggregateid text NOT NULL, type text NOT NULL, payload jsonb);
		INSERT INTO outboxevent VALUES (gen_random_uuid(), 'order', '41', 'OrderPlaced', '{}');
		CREATE PUBLICATION dbz_publication FOR TABLE outboxevent;
		CREATE ROLE debezium LOGIN REPLICATION;
		GRANT SELECT ON outboxevent TO debezium`)
	r.sql("SELECT pg_create_logical_replication_slot('debezium', 'pgoutput')")
	connector, err := pgconn.Connect(r.Context(), r.db.Config().ConnString()+"&replication=database")
	r.check(err)
	options := pglogrepl.StartReplicationOptions{PluginArgs: []string{"proto_version '1'", "publication_names 'dbz_publication'"}}
	r.check(pglogrepl.StartReplication(r.Context(), connector, "debezium", 0, options))
	return connector
}

func TestMainPathFromDebezium(t *testing.T) {
	t.Parallel()
	r := newReader(t)
	connector := r.playDebezium()
	page := r.guide("debezium.md")

	section := r.section(page, "Import the configuration")
	address := strings.NewReplacer(`"db"`, `"127.0.0.1"`, "5432", strconv.Itoa(int(r.db.Config().Port)))
	r.save("connector.json", address.Replace(r.blocks(section, "json", 1)[0]))
	r.save("connect-distributed.properties", "bootstrap.servers="+r.kafka.Addr()+`
key.converter=org.apache.kafka.connect.storage.StringConverter
value.converter=org.apache.kafka.connect.storage.StringConverter`)
	r.followText(consoles(section))

	check, rest, _ := strings.Cut(r.section(page, "The switch"), "### 2. Stop Debezium")
	r.followText(check)
	doctor := site.Launch(t, r.shell("walferry doctor"), io.Discard)
	doctor.Exit(1)
	if problems := regexp.MustCompile(`(?m)^  (error|warning) .*`).FindAllString(doctor.Output(), -1); len(problems) != 1 {
		t.Errorf("got the problems %q, want only that of the guide", problems)
	}

	r.check(connector.Close(t.Context()))
	r.awaitFreeSlots()
	r.sql("INSERT INTO outboxevent VALUES (gen_random_uuid(), 'order', '42', 'OrderPlaced', '{}')")
	r.followText(rest)
	r.expect("walferry find --key 42", "shop: ...: delivered\n...\n")

	next := r.section(page, "Next steps")
	r.addMarkedKeys(r.blocks(next, "yaml", 1)[0])
	r.env = append(r.env, "ADMIN_DSN="+r.db.Config().ConnString())
	r.followText(regexp.MustCompile("(?s)```yaml.*?```").ReplaceAllString(next, ""))
	r.sql("INSERT INTO outboxevent VALUES (gen_random_uuid(), 'order', '43', 'OrderPlaced', '{}')")
	r.expect("walferry find --key 43", "shop: ...: delivered\n...\n")
	r.run("walferry audit; walferry doctor")
	r.expect("walferry prune --keep 1ms", "...deleted 3 rows...\n")
}

// addMarkedKeys puts each line that ends with "# add" below the unmarked line before it.
func (r *reader) addMarkedKeys(example string) {
	file := r.read(filepath.Join(r.dir, "walferry.yaml"))
	for _, match := range regexp.MustCompile(`(.*\n)((?:.* # add\n)+)`).FindAllStringSubmatch(example, -1) {
		if !strings.Contains(file, match[1]) {
			r.Fatalf("the imported file lacks %q:\n%s", match[1], file)
		}
		file = strings.Replace(file, match[1], match[0], 1)
	}
	r.save("walferry.yaml", file)
}
