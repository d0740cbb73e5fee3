package integration

import (
	"cmp"
	"fmt"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
)

// desk is a world that a person runs with the binary, for tests of where commands meet. Its tables are SCHEMA.outbox, and its topic is "t".
type desk struct {
	*world
	path   string
	bridge *command
}

const (
	deskTable = `(id int, aggregateid text DEFAULT 'k', payload text, aggregatetype text DEFAULT 't', at timestamptz DEFAULT now() - interval '30 days')`
	parking   = "on_poison: dead_letter, park_keys: true"
	// tooBig is an SQL value that exceeds smallRecords.
	tooBig, smallRecords = "repeat('B', 3000)", "max_record: 1KiB"
)

// newDesk creates the tables a.outbox and b.outbox, and runs `walferry init`.
func newDesk(t *testing.T, routing, kafka string) *desk {
	t.Helper()
	return deskOf(bareWorld(t, newest(t), "", nil), routing, kafka)
}

func deskOf(w *world, routing, kafka string) *desk {
	w.t.Helper()
	d := &desk{world: w}
	d.exec("CREATE SCHEMA a; CREATE SCHEMA b; CREATE TABLE a.outbox " + deskTable + "; CREATE TABLE b.outbox " + deskTable)
	w.t.Cleanup(func() { w.dropSlot(w.prefix + "_retain") })
	d.configure(routing, kafka)
	d.do(0, "init")
	return d
}

// configure stops the bridge, and writes another configuration.
func (d *desk) configure(routing, kafka string) {
	d.t.Helper()
	d.stop()
	d.path = d.withSources("retain: {max_bytes: 1GiB}, messages: {prefix: ''}, "+
		"outbox: [{table: '*.outbox', topic: '@.{aggregatetype}', time_column: at, "+routing+"}]", "topics: {partitions: 1}, "+kafka)
}

// do runs a command, whose output must have each of the parts.
func (d *desk) do(code int, line string, parts ...string) string {
	d.t.Helper()
	stdout, stderr := walferry(d.t, append(strings.Fields(line), "-c", d.path)...).exit(code)
	for _, part := range parts {
		if !strings.Contains(stdout+stderr, part) {
			d.t.Errorf("walferry %s does not say %q", line, part)
		}
	}
	return stdout
}

// write inserts rows, each in a transaction of its own. A row is the SQL for id, key and payload.
func (d *desk) write(schema string, rows ...string) {
	d.t.Helper()
	for _, row := range rows {
		d.exec("INSERT INTO " + schema + ".outbox VALUES (" + row + ")")
	}
}

// stream lets a bridge catch up, and leaves it running.
func (d *desk) stream() {
	d.t.Helper()
	if d.bridge == nil {
		d.bridge = walferry(d.t, "run", "-c", d.path)
	}
	d.caughtUp()
}

func (d *desk) stop() {
	d.t.Helper()
	if d.bridge != nil {
		d.bridge.terminate()
		d.awaitNoWalsender()
	}
	d.bridge = nil
}

func (d *desk) loseTheSlot() {
	d.t.Helper()
	d.stop()
	d.dropOwnSlot()
}

// unpublished inserts rows into a.outbox while the publication does not have it.
func (d *desk) unpublished(rows ...string) {
	d.t.Helper()
	d.stop()
	d.exec("ALTER PUBLICATION walferry DROP TABLE a.outbox")
	d.write("a", rows...)
	d.exec("ALTER PUBLICATION walferry ADD TABLE a.outbox")
}

// lateTenant creates c.outbox with rows that the slot never sends.
func (d *desk) lateTenant(rows ...string) {
	d.t.Helper()
	d.stop()
	d.exec("CREATE SCHEMA c; CREATE TABLE c.outbox " + deskTable + "; INSERT INTO c.outbox VALUES (" + strings.Join(rows, "), (") +
		"); ALTER PUBLICATION walferry ADD TABLE c.outbox")
	d.stream()
}

// values returns the first three bytes of each event's value, and - for a tombstone.
func (d *desk) values() string {
	d.t.Helper()
	var values []string
	d.eachRecord(func(r *kgo.Record) {
		if header(r, "id") != "" {
			values = append(values, cmp.Or(string(r.Value[:min(3, len(r.Value))]), "-"))
		}
	})
	return strings.Join(values, " ")
}

func (d *desk) mustHave(want string) {
	d.t.Helper()
	if got := d.values(); got != want {
		d.t.Fatalf("the topic has %q, want %q", got, want)
	}
}

// pruneUntil prunes until a table has only these ids, and returns what prune says then. Before each attempt it runs the commands, because a
// transaction of autovacuum may have hidden the newest rows from them.
func (d *desk) pruneUntil(schema, want string, commands ...string) (said string) {
	d.t.Helper()
	await(d.t, "prune to reach all rows", func() error {
		for _, command := range append(commands, "prune --keep 7d") {
			d.stream()
			said = d.do(0, command)
		}
		got := d.query("SELECT coalesce(string_agg(id::text, ' ' ORDER BY id), '') FROM " + schema + ".outbox")
		if len(got) < len(want) || d.t.Failed() {
			d.t.Fatalf("prune has left the rows %q, want %q", got, want)
		}
		if got != want || strings.Contains(said, "until the next run") {
			return fmt.Errorf("it has left %q, want %q: %s", got, want, said)
		}
		return nil
	})
	return said
}

func (d *desk) firstLetter() string { return string(d.deadLetters()[0].Key) }
