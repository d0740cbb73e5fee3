package deadends

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// configureTwo writes a file with the entries first and second, which read one table and keep their state in Postgres.
func configureTwo(d *site.Deployment, firstDSN string) {
	const entry = "- {name: %[1]s, dsn: '%[2]s', slot: $NAME_%[1]s, publication: p, audit: true, retain: {max_bytes: 1GiB}, " +
		"outbox: [{table: outbox, topic: '$NAME.{aggregatetype}'}]}\n"
	d.Configure("databases:\n" + fmt.Sprintf(entry, "first", firstDSN) + fmt.Sprintf(entry, "second", d.DSN) +
		"sink: {" + d.Broker.Keys().Sink + "}\nstate: {store: postgres}\ncheckpoint: {interval: 100ms}\n")
}

func TestABrokenEntryDoesNotHideTheNext(t *testing.T) {
	t.Parallel()
	s := site.New(t)
	d := &site.Deployment{Site: s, Broker: brokers.JetStream(s)}
	configureTwo(d, strings.Replace(s.DSN, "/"+s.Name, "/absent", 1))
	reportsBoth := func(line, ofSecond string) {
		t.Helper()
		p := s.Start(strings.Fields(line)...)
		code := p.Wait()
		namesFirst := strings.Contains(p.Output(), "first") && strings.Contains(p.Output(), "3D000")
		if code != 1 || !namesFirst || !strings.Contains(p.Output(), ofSecond) {
			t.Errorf("%s: got exit code %d, want 1, the error of the first entry, and %q:\n%s", line, code, ofSecond, p.Output())
		}
	}

	reportsBoth("init", "second: created")
	s.Do(0, "init --database second")
	bridge := s.Run()
	d.Write("a1")
	d.Expect("a1")
	for _, line := range []string{
		"status", "audit", "reconcile", "repair --dry-run", "prune --keep 1d", "dlq show", "dlq purge", "reload",
		"checkpoint save x", "checkpoint list", "checkpoint show", "checkpoint forget x", "replay window", "pause", "resume",
	} {
		reportsBoth(line+" --json", `"second"`)
	}
	reportsBoth("doctor", "database second")
	reportsBoth("dlq list", "walferry_state.dead_letters: 0")
	s.Do(0, "find "+d.IDOf("a1"), "first: ", "3D000", "second: ")

	bridge.Kill()
	s.AwaitQuery("0", "SELECT count(*) FROM pg_replication_slots WHERE database = current_database() AND active")
	reportsBoth("drop --tables --yes", "second: dropped")
	if got := s.Query("SELECT to_regclass('outbox')"); got == "" {
		t.Error("the table is dropped, although the first entry may read it")
	}
}

func TestPrintedCommandsNameTheirFileAndEntry(t *testing.T) {
	t.Parallel()
	s := site.New(t)
	s.Path = filepath.Join(s.Dir, "other.yaml")
	d := &site.Deployment{Site: s, Broker: brokers.JetStream(s)}
	configureTwo(d, s.DSN)
	s.Exec(migration)
	const payload = "a `walferry repair`"
	d.Write(payload)
	s.Exec("UPDATE outbox SET id = '0199c2b0-7c2e-7000-8000-000000000001'") // prune takes the age from a UUIDv7
	// advised checks all commands that a command prints, and returns the first one for the second entry that has this name.
	advised := func(name, line string) (args []string) {
		t.Helper()
		p := s.Bare(append(strings.Fields(line), "--config", s.Path)...)
		p.Wait()
		for _, found := range command.FindAllStringSubmatch(p.Output(), -1) {
			if !strings.Contains(found[1], " --config "+s.Path) {
				t.Errorf("%s prints %s, want --config", line, found[0])
			}
			if args == nil && strings.HasPrefix(found[1], name) && strings.HasSuffix(found[1], " --database second") {
				args = strings.Fields(found[1])
			}
		}
		if args == nil {
			t.Fatalf("%s does not advise %s for the second entry:\n%s", line, name, p.Output())
		}
		return args
	}

	advised("init", "run")
	advised("init", "status")
	s.Do(1, "doctor --config "+s.Path, "walferry init --config "+s.Path+" --database second\n")
	settle := advised("settle", "init --no-backfill")
	bridge := s.Run()
	advised("replay", "prune --keep 1ms")
	s.Bare(settle...).Exit(0)
	bridge.Stop()

	s.Do(0, "replay --from-table --to stdout --database second --config "+s.Path, payload)
}

func TestAnEntryNeedsOnlyItsOwnSecrets(t *testing.T) {
	t.Parallel()
	s := site.New(t)
	d := &site.Deployment{Site: s, Broker: brokers.JetStream(s)}
	configureTwo(d, s.DSN)
	replaceInFile(s, "name: first,", "name: first, password_file: absent, sink: {webhook: {url: '"+brokers.Webhook(s).Address()+"', secret_file: absent}},")
	s.Do(0, "init --database second")
	s.Do(0, "status --database second")
	for _, line := range []string{"status --database first", "status", "config validate", "run"} {
		s.Do(78, line, "secret_file", "password_file")
	}
}
