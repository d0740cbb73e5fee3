package integration

import (
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"
)

// Whoever may create a schema chooses its name. No command passes it to the terminal raw, and the commands that they print can be pasted.
func TestNamesStayTextInEveryCommand(t *testing.T) {
	w := bareWorld(t, newest(t), "", nil)
	path := filepath.Join(t.TempDir(), "my $(echo hi).yaml")
	if err := os.Rename(w.withSources("outbox: [{table: '*.outbox', topic: '@.{aggregatetype}', time_column: at}]", ""), path); err != nil {
		t.Fatal(err)
	}
	replaceInFile(t, path, "format: json", "format: pretty")
	replaceInFile(t, path, "listen: ''", "listen: '"+freeAddr(t)+"'")
	const schema, escaped = "\"a\x1b[2J\nFORGED\u009b\"", `a\x1b[2J\nFORGED\u009b`
	w.exec("CREATE SCHEMA " + schema + "; SET search_path = " + schema)
	w.exec("CREATE TABLE outbox (id serial PRIMARY KEY, aggregatetype text, aggregateid text, type text, payload jsonb, at timestamptz DEFAULT now())")
	colors := regexp.MustCompile("\x1b\\[[0-9]+m")
	check := func(c *command, parts ...string) string {
		t.Helper()
		select {
		case <-c.done:
		case <-time.After(patience):
			t.Fatalf("%s still runs", c.cmd)
		}
		output := colors.ReplaceAllString(c.stdout.String()+c.stderr.String(), "")
		if strings.ContainsAny(output, "\x1b\u009b") || strings.Contains(output, "\nFORGED") {
			t.Errorf("%s prints a raw name: %q", c.cmd, output)
		}
		for _, part := range parts {
			if !strings.Contains(output, part) {
				t.Errorf("%s does not print %s: %q", c.cmd, part, output)
			}
		}
		return output
	}
	begin := func(line string) *command { return walferry(t, append(strings.Fields(line), "-c", path)...) }

	check(begin("init"), escaped, "walferry run --config '"+path+"'")
	w.insert("k", "1")
	run := begin("run")
	w.caughtUp()
	check(begin("reconcile"), "tables and topics")
	check(begin("reconcile --json"), "FORGED")
	check(begin("prune --keep 7d"), escaped)
	check(begin("replay --from-table --dry-run"), escaped)
	cures := check(begin("doctor"), escaped)
	w.exec("INSERT INTO outbox (aggregatetype, aggregateid, payload) VALUES ('order', NULL, '1')")
	await(t, "the halt", func() error {
		if !strings.Contains(check(begin("dlq show")), "halted before") || !strings.Contains(check(begin("status")), escaped) {
			return errors.New("not yet")
		}
		return nil
	})
	check(begin("dlq show"), escaped, "walferry dlq add --config '"+path+"'")
	run.kill()
	check(run, "FORGED")
	check(begin("run --until-lsn "+w.walEnd()), escaped)
	w.awaitNoWalsender()
	check(begin("drop --tables"), "this will be dropped")

	cure := regexp.MustCompile(`psql +(.*ALTER TABLE U&.*)`).FindStringSubmatch(cures)
	if cure == nil {
		t.Fatalf("doctor has no statement for the column of type jsonb:\n%s", cures)
	}
	w.exec(cure[1])
}
