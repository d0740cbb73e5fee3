package world

import (
	"cmp"
	"crypto/rand"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// CompactedDesk is newDesk with a compacted topic, whose tombstones go at the next compaction.
func CompactedDesk(t *testing.T, routing, kafka string) *Desk {
	t.Helper()
	d := NewDesk(t, routing, kafka)
	d.Kafka().NewTopic("t", 1, "cleanup.policy=compact", "min.cleanable.dirty.ratio=0", "delete.retention.ms=1", "segment.bytes=1048576")
	return d
}

// CompactTo fills segments until the broker has compacted the topic to these values.
func (d *Desk) CompactTo(want string) {
	d.T.Helper()
	p, filler := d.Kafka().Publisher(), make([]byte, 600<<10)
	_, _ = rand.Read(filler)
	tick := time.Tick(500 * time.Millisecond)
	Await(d.T, "compaction", func() error {
		<-tick
		p.Append(&kgo.Record{Topic: d.Prefix + ".t", Key: []byte("filler"), Value: filler})
		p.Flush()
		if d.Values() != want {
			return fmt.Errorf("the topic has %q, want %q", d.Values(), want)
		}
		return nil
	})
}

// Desk is a world that a person runs with the binary, for tests of where commands meet. Its tables are SCHEMA.outbox, and its topic is "t".
type Desk struct {
	*World
	Path   string
	Bridge *Command
}

const (
	DeskTable = `(id int, aggregateid text DEFAULT 'k', payload text, aggregatetype text DEFAULT 't', at timestamptz DEFAULT now() - interval '30 days')`
	Parking   = "on_poison: dead_letter, park_keys: true"
	// TooBig is an SQL value that exceeds smallRecords.
	TooBig, SmallRecords = "repeat('B', 3000)", "max_record: 1KiB"
)

// NewDesk creates the tables a.outbox and b.outbox, and runs `walferry init`.
func NewDesk(t *testing.T, routing, kafka string) *Desk {
	t.Helper()
	return DeskOf(Bare(t, Newest(t), "", nil), routing, kafka)
}

func DeskOf(w *World, routing, kafka string) *Desk {
	w.T.Helper()
	d := &Desk{World: w}
	d.Exec("CREATE SCHEMA a; CREATE SCHEMA b; CREATE TABLE a.outbox " + DeskTable + "; CREATE TABLE b.outbox " + DeskTable)
	w.T.Cleanup(func() { w.Postgres().DropSlot(w.Prefix + "_retain") })
	d.Configure(routing, kafka)
	d.Do(0, "init")
	return d
}

// Configure stops the bridge, and writes another configuration.
func (d *Desk) Configure(routing, kafka string) {
	d.T.Helper()
	d.Stop()
	d.Path = d.WithSources("retain: {max_bytes: 1GiB}, messages: {prefix: ''}, "+
		"outbox: [{table: '*.outbox', topic: '@.{aggregatetype}', time_column: at, "+routing+"}]", "topics: {partitions: 1}, "+kafka)
}

// Do runs a command, whose output must have each of the parts.
func (d *Desk) Do(code int, line string, parts ...string) string {
	d.T.Helper()
	stdout, stderr := Walferry(d.T, append(strings.Fields(line), "-c", d.Path)...).Exit(code)
	for _, part := range parts {
		if !strings.Contains(stdout+stderr, part) {
			d.T.Errorf("walferry %s does not say %q", line, part)
		}
	}
	return stdout
}

// Write inserts rows, each in a transaction of its own. A row is the SQL for id, key and payload.
func (d *Desk) Write(schema string, rows ...string) {
	d.T.Helper()
	for _, row := range rows {
		d.Exec("INSERT INTO " + schema + ".outbox VALUES (" + row + ")")
	}
}

// Stream lets a bridge catch up, and leaves it running.
func (d *Desk) Stream() {
	d.T.Helper()
	if d.Bridge == nil {
		d.Bridge = Walferry(d.T, "run", "-c", d.Path)
	}
	d.CaughtUp()
}

func (d *Desk) Stop() {
	d.T.Helper()
	if d.Bridge != nil {
		d.Bridge.Terminate()
		d.Postgres().AwaitNoWalsender()
	}
	d.Bridge = nil
}

func (d *Desk) LoseTheSlot() {
	d.T.Helper()
	d.Stop()
	d.Postgres().DropOwnSlot()
}

// Unpublished inserts rows into a.outbox while the publication does not have it.
func (d *Desk) Unpublished(rows ...string) {
	d.T.Helper()
	d.Stop()
	d.Exec("ALTER PUBLICATION walferry DROP TABLE a.outbox")
	d.Write("a", rows...)
	d.Exec("ALTER PUBLICATION walferry ADD TABLE a.outbox")
}

// LateTenant creates c.outbox with rows that the slot never sends.
func (d *Desk) LateTenant(rows ...string) {
	d.T.Helper()
	d.Stop()
	d.Exec("CREATE SCHEMA c; CREATE TABLE c.outbox " + DeskTable + "; INSERT INTO c.outbox VALUES (" + strings.Join(rows, "), (") +
		"); ALTER PUBLICATION walferry ADD TABLE c.outbox")
	d.Stream()
}

// Values returns the first three bytes of each event's value, and - for a tombstone.
func (d *Desk) Values() string {
	d.T.Helper()
	var values []string
	d.EachRecord(func(r *kgo.Record) {
		if Header(r, "id") != "" {
			values = append(values, cmp.Or(string(r.Value[:min(3, len(r.Value))]), "-"))
		}
	})
	return strings.Join(values, " ")
}

func (d *Desk) MustHave(want string) {
	d.T.Helper()
	if got := d.Values(); got != want {
		d.T.Fatalf("the topic has %q, want %q", got, want)
	}
}

// PruneUntil prunes until a table has only these ids, and returns what prune says then. Before each attempt it runs the commands, because a
// transaction of autovacuum may have hidden the newest rows from them.
func (d *Desk) PruneUntil(schema, want string, commands ...string) (said string) {
	d.T.Helper()
	Await(d.T, "prune to reach all rows", func() error {
		for _, command := range append(commands, "prune --keep 7d") {
			d.Stream()
			said = d.Do(0, command)
		}
		got := d.Query("SELECT coalesce(string_agg(id::text, ' ' ORDER BY id), '') FROM " + schema + ".outbox")
		if len(got) < len(want) || d.T.Failed() {
			d.T.Fatalf("prune has left the rows %q, want %q", got, want)
		}
		if got != want || strings.Contains(said, "until the next run") {
			return fmt.Errorf("it has left %q, want %q: %s", got, want, said)
		}
		return nil
	})
	return said
}

func (d *Desk) FirstLetter() string { return string(d.Kafka().DeadLetters()[0].Key) }

// Drain runs a bridge up to the end of WAL.
func (d *Desk) Drain(code int, parts ...string) {
	d.T.Helper()
	d.Do(code, "run --until-lsn "+d.Postgres().WALEnd(), parts...)
	d.Postgres().AwaitNoWalsender()
}
