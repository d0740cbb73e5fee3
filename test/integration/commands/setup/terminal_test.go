package setup

import (
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/testkit/world"
)

// Whoever may create a schema chooses its name. No command passes it to the terminal raw, and the commands that they print can be pasted.
func TestNamesStayTextInEveryCommand(t *testing.T) {
	world.Parallel(t)
	w := world.Bare(t, world.Newest(t), "", nil)
	path := filepath.Join(t.TempDir(), "my $(echo hi).yaml")
	if err := os.Rename(w.WithSources("outbox: [{table: '*.outbox', topic: '@.{aggregatetype}', time_column: at}]", ""), path); err != nil {
		t.Fatal(err)
	}
	world.ReplaceInFile(t, path, "format: json", "format: pretty")
	world.ReplaceInFile(t, path, "listen: ''", "listen: '"+world.FreeAddr(t)+"'")
	const schema, escaped = "\"a\x1b[2J\nFORGED\u009b\"", `a\x1b[2J\nFORGED\u009b`
	w.Exec("CREATE TABLE outbox (id serial PRIMARY KEY, aggregatetype text, aggregateid text, type text, payload jsonb, at timestamptz DEFAULT now())")
	colors := regexp.MustCompile("\x1b\\[[0-9]+m")
	check := func(c *world.Command, parts ...string) string {
		t.Helper()
		select {
		case <-c.Done:
		case <-time.After(world.Patience):
			t.Fatalf("%s still runs", c.Cmd)
		}
		output := colors.ReplaceAllString(c.Stdout()+c.Stderr(), "")
		if strings.ContainsAny(output, "\x1b\u009b") || strings.Contains(output, "\nFORGED") {
			t.Errorf("%s prints a raw name: %q", c.Cmd, output)
		}
		for _, part := range parts {
			if !strings.Contains(output, part) {
				t.Errorf("%s does not print %s: %q", c.Cmd, part, output)
			}
		}
		return output
	}
	begin := func(line string) *world.Command {
		return world.Walferry(t, append(strings.Fields(line), "-c", path)...)
	}

	check(begin("init"), "walferry run --config '"+path+"'")
	w.Exec("CREATE SCHEMA " + schema + "; SET search_path = " + schema)
	w.Exec("CREATE TABLE outbox (LIKE public.outbox INCLUDING ALL)")
	check(begin("init"), escaped)
	w.Insert("k", "1")
	run := begin("run")
	w.CaughtUp()
	check(begin("reconcile"), "tables and topics")
	check(begin("reconcile --json"), "FORGED")
	check(begin("prune --keep 7d"), escaped)
	check(begin("replay --from-table --dry-run"), escaped)
	cures := check(begin("doctor"), escaped)
	w.Exec("INSERT INTO outbox (aggregatetype, aggregateid, payload) VALUES ('order', NULL, '1')")
	world.Await(t, "the halt", func() error {
		if !strings.Contains(check(begin("dlq show")), "halted before") || !strings.Contains(check(begin("status")), `a\x1b[2J FORGED\u009b`) {
			return errors.New("not yet")
		}
		return nil
	})
	check(begin("dlq show"), escaped, "walferry dlq add --config '"+path+"'")
	run.Kill()
	check(run, "FORGED")
	check(begin("run --until-lsn "+w.Postgres().WALEnd()), escaped)
	w.Postgres().AwaitNoWalsender()
	check(begin("drop --tables"), "this will be dropped")

	cure := regexp.MustCompile(`psql +(.*ALTER TABLE U&.*)`).FindStringSubmatch(cures)
	if cure == nil {
		t.Fatalf("doctor has no statement for the column of type jsonb:\n%s", cures)
	}
	w.Exec(cure[1])
}
