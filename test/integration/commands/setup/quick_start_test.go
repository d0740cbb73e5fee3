package setup

import (
	"encoding/json"
	"io"
	"net/http"
	"reflect"
	"regexp"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/repo"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// Three commands lead from the README's INSERT to its record, on a server without logical replication and with an ordinary role.
// Only the DSN is changed, and the address of the status page, which may be in use.
func TestQuickStartOfTheREADME(t *testing.T) {
	t.Parallel()
	pg := site.Postgres(t, servers.PostgresOptions{Settings: map[string]string{"wal_level": "replica"}})
	a := newApplication(site.On(t, pg))
	dsn := a.DSNOf(a.ownedByOrdinaryRole())
	statusPage := servers.HeldAddr(t)
	r := &reader{T: t, dir: a.Dir, env: []string{"PATH=" + pathWithWalferry(t), "WALFERRY_ADMIN_LISTEN=" + statusPage}}

	readme := r.read(repo.Path("README.md"))
	introduction, _, _ := strings.Cut(readme, "\n## ")
	scripts := r.blocks(r.section(readme, "Try it without Kafka"), "sh", 2)
	commands := strings.Split(strings.TrimSpace(scripts[0]), "\n")
	if len(commands) != 3 {
		t.Fatalf("got the commands %q, want three", commands)
	}
	r.run(regexp.MustCompile(`postgres://\S+`).ReplaceAllLiteralString(commands[0], "'"+dsn+"'"))
	r.run(commands[1])
	bridge := site.Launch(t, r.shell("exec "+commands[2]), io.Discard)
	owner := &site.Site{T: t, DSN: dsn}
	owner.Exec(r.blocks(introduction, "sql", 1)[0])
	bridge.AwaitOutput("OrderPlaced")
	if code, body := site.Get("http://" + statusPage); code != http.StatusOK {
		t.Errorf("the status page: got %d %s, want 200", code, body)
	}
	bridge.Stop()

	if strings.Contains(bridge.Stderr(), `"level":"warn"`) {
		t.Errorf("the trial has a warning:\n%s", bridge.Stderr())
	}

	var got, want map[string]any
	r.check(json.Unmarshal([]byte(masked(bridge.Stdout())), &got))
	r.check(json.Unmarshal([]byte(masked(r.blocks(introduction, "json", 1)[0])), &want))
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got the record %v, want %v, as the README says", got, want)
	}

	r.run(scripts[1])
	if left := a.Query("SELECT string_agg(relname, ' ') FROM pg_class WHERE oid >= 16384"); left != "" {
		t.Errorf("got %s after the clean-up, want no relation", left)
	}
}

// Only the addresses are changed.
func TestQuickStartWithTheWALAndKafka(t *testing.T) {
	t.Parallel()
	r := newReader(t)
	readme := r.read(repo.Path("README.md"))
	scripts := r.blocks(r.section(readme, "From the WAL to Kafka"), "sh", 2)
	first := regexp.MustCompile(`--dsn .*`).ReplaceAllLiteralString(scripts[0], `--dsn "$DSN" --brokers "$KAFKA"`)
	bridge := site.Launch(t, r.shell("set -e\n"+strings.Replace(first, "walferry run", "exec walferry run", 1)), io.Discard)
	bridge.AwaitOutput("streaming")
	_, err := r.db.Exec(t.Context(), r.blocks(readme, "sql", 1)[0])
	r.check(err)
	r.expect("walferry replay --from start --dry-run", "...\nshop: would replay 1 event ...\n...\n") // waits for the checkpoint
	site.Launch(t, r.shell("set -e\n"+scripts[1]), io.Discard).Exit(0, `key=42 {"total": 99.5}`, "1 to replay.outbox.event.order")
	bridge.Stop()
	r.run("walferry drop --tables --yes")
}

func TestTheCleanupOfTheREADMELeavesTheApplicationsTable(t *testing.T) {
	t.Parallel()
	s := site.New(t)
	s.Exec(ownTable)
	s.Exec(site.InsertOutbox, "a", "1")
	r := &reader{T: t, dir: s.Dir, env: []string{"PATH=" + pathWithWalferry(t)}}
	scripts := r.blocks(r.section(r.read(repo.Path("README.md")), "Try it without Kafka"), "sh", 2)
	commands := strings.Split(regexp.MustCompile(`postgres://\S+`).ReplaceAllLiteralString(scripts[0], "'"+s.DSN+"'"), "\n")
	configNew := site.Launch(t, r.shell(commands[0]), io.Discard)
	configNew.Exit(0)
	initialize := site.Launch(t, r.shell(commands[1]), io.Discard)
	initialize.Exit(1)
	r.run(scripts[1])
	s.Exec(site.InsertOutbox, "a", "2")
	s.AwaitQuery("2", "SELECT count(*) FROM outbox WHERE sent_at IS NULL")

	const flag = "--table public.outbox"
	configNew.Exit(0, "external: true", flag)
	initialize.Exit(1, "--table")
	r.run(commands[0] + " " + flag + "\n" + commands[1])
}

// `config new` cannot mark a table as external if it does not reach the database.
func TestDropLeavesATableThatInitHasRefused(t *testing.T) {
	t.Parallel()
	s := site.New(t)
	s.Exec(ownTable)
	s.Exec(site.InsertOutbox, "a", "1")
	s.Configure("databases: [{name: $NAME, dsn: '$DSN', source: poll, outbox: [{table: outbox}]}]\nsink: {file: '-'}")
	s.Do(1, "init")
	s.Do(0, "drop --tables --yes", `stays, because it has no column "xid"`)
	s.AwaitQuery("1", "SELECT count(*) FROM outbox")
}

// The quick start has no store, so `walferry repair` is refused. Each command must name one that works.
func TestAdviceAfterAResetWithoutAStore(t *testing.T) {
	t.Parallel()
	d := newDeveloper(t)
	d.run(`walferry config new --dsn "$DSN" --source poll --sink file --url -; walferry init`)
	publish := func(text string) {
		bridge := site.Launch(t, d.shell("exec walferry run"), io.Discard)
		bridge.AwaitOutput(text)
		bridge.Stop()
	}
	d.write("before-the-reset")
	publish("before-the-reset")

	d.shop.Exec("DROP TABLE outbox")
	const advice = "walferry init --accept-gap"
	for _, command := range []string{"walferry init", "walferry run", "walferry doctor", "walferry status"} {
		output, _ := d.shell(command).CombinedOutput() // the exit codes differ
		if got := string(output); !strings.Contains(got, advice) || strings.Contains(got, "walferry repair") {
			t.Errorf("%s: got %s, want only the advice %s", command, got, advice)
		}
	}
	d.write("after-the-reset")
	d.run(advice)
	publish("after-the-reset")
}
