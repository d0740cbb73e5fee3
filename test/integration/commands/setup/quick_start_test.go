package setup

import (
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/repo"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// trialWithoutKafka returns the commands that begin that trial, and those that end it.
func (r *reader) trialWithoutKafka() []string {
	return r.blocks(r.section(r.read(manual+"tutorial/demo.md"), "Without Kafka"), "sh", 2)
}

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
	scripts := r.trialWithoutKafka()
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

	var record struct {
		Topic, Key, Value string
		Headers           map[string]string
	}
	r.check(json.Unmarshal([]byte(bridge.Stdout()), &record))
	got := fmt.Sprintf("topic %s\nkey %s\nvalue %s\nheaders", record.Topic, record.Key, record.Value)
	for _, name := range slices.Sorted(maps.Keys(record.Headers)) {
		got += " " + name + "=" + record.Headers[name]
	}
	if want := r.blocks(introduction, "text", 1)[0]; masked(got) != masked(want) {
		t.Errorf("got the record\n%s\nwant, as the README says,\n%s", got, want)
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
	section := r.section(readme, "Quick start")
	scripts := r.blocks(section, "sh", 1)
	first := regexp.MustCompile(`--dsn .*`).ReplaceAllLiteralString(scripts[0], `--dsn "$DSN" --brokers "$KAFKA"`)
	bridge := site.Launch(t, r.shell("set -e\n"+strings.Replace(first, "walferry run", "exec walferry run", 1)), io.Discard)
	bridge.AwaitOutput("streaming")
	_, err := r.db.Exec(t.Context(), r.blocks(readme, "sql", 1)[0])
	r.check(err)
	r.expect("walferry replay --from start --dry-run", "...\nshop: would replay 1 event ...\n...\n") // waits for the checkpoint
	r.followText("```console\n" + r.blocks(section, "console", 1)[0] + "```")
	bridge.Stop()
	r.run("walferry drop --tables --yes")
}

func TestTheCleanupOfTheREADMELeavesTheApplicationsTable(t *testing.T) {
	t.Parallel()
	s := site.New(t)
	s.Exec(ownTable)
	s.Exec(site.InsertOutbox, "a", "1")
	r := &reader{T: t, dir: s.Dir, env: []string{"PATH=" + pathWithWalferry(t)}}
	scripts := r.trialWithoutKafka()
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
