package integration

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/bridge"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/ops/prune"
)

const oneDay = 24 * time.Hour

// uuidOf returns a UUID that begins with a time so many days ago, as those of version 7 do.
func uuidOf(daysAgo time.Duration, version int) string {
	ms := time.Now().Add(-daysAgo * oneDay).UnixMilli()
	return fmt.Sprintf("%08x-%04x-%d000-8000-000000000000", ms>>16, ms&0xffff, version)
}

func insertWithID(id, key string) string {
	return fmt.Sprintf("INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload) VALUES ('%s', 'order', '%s', 'T', '{}');", id, key)
}

func (w *world) pruneOptions() prune.Options {
	return prune.Options{Options: w.wiring(), Keep: 7 * oneDay, Timeout: patience, Say: func(line string) { w.t.Log(line) }}
}

// outboxContent lists the keys in the outbox, and after a slash its partitions.
func (w *world) outboxContent() string {
	w.t.Helper()
	return w.query(`SELECT concat((SELECT string_agg(DISTINCT aggregateid, ' ' ORDER BY aggregateid) FROM outbox), '/',
		(SELECT string_agg(relid::text, ' ' ORDER BY relid::text) FROM pg_partition_tree('outbox') WHERE level > 0))`)
}

// pruneTo prunes until the outbox has this content. One run may leave something, if autovacuum has a transaction or a lock.
func (w *world) pruneTo(o prune.Options, want string) (last error) {
	w.t.Helper()
	await(w.t, "the outbox to be pruned", func() error {
		w.walEnd() // an idle Postgres takes up to 15 s to flush WAL that no commit needs
		last = prune.Run(w.t.Context(), o)
		if got := w.outboxContent(); got != want {
			return fmt.Errorf("it has %q, want %q; prune returned %w", got, want, last)
		}
		return nil
	})
	return last
}

// Old rows go, but not before the bridge has confirmed them, and not if their age is unknown.
func TestPrune(t *testing.T) {
	w := newWorld(t, newest(t), nil)
	w.exec(`INSERT INTO outbox SELECT overlay($1 PLACING lpad(i::text, 12, '0') FROM 25)::uuid, 'order', 'old', 'T', to_json(repeat('x', 1500))
		FROM generate_series(1, 3000) i`, uuidOf(8, 7)) // more than two steps
	w.exec(insertWithID(uuidOf(6, 7), "young"))
	path := w.configFile("")
	walferry(t, "prune", "--config", path).exit(64)
	if _, said := walferry(t, "prune", "--config", path, "--keep", "7d", "--timeout", "10ms").exit(1); !strings.Contains(said, "start `walferry run`") {
		t.Errorf("without a bridge it says %q", said)
	}
	waiting := walferry(t, "prune", "--config", path, "--keep", "7d")
	await(t, "prune to wait", func() error {
		if waiting.stdout.String() == "" {
			return errors.New("it says nothing")
		}
		return waiting.cmd.Process.Signal(os.Interrupt)
	})
	if _, said := waiting.exit(1); !strings.Contains(said, "interrupted") {
		t.Errorf("after Ctrl-C it says %q", said)
	}
	w.run("")
	await(t, "a dry run to count the old rows", func() error {
		if said, _ := walferry(t, "prune", "--config", path, "--keep", "7d", "--dry-run").exit(0); !strings.Contains(said, "would delete 3000 rows") {
			return fmt.Errorf("it says %q", said)
		}
		return nil
	})
	if got := w.outboxContent(); got != "old young/" {
		t.Errorf("after a dry run the outbox has %q", got)
	}
	w.exec(insertWithID(uuidOf(8, 4), "random"))
	mustSay(t, asError(t, w.pruneTo(w.pruneOptions(), "random young/")), bridge.Fatal, "1 rows", "outbox.time_column")
	if n := len(w.records()); n != 3002 {
		t.Errorf("%d records, want 3002", n)
	}
}

// Partitions are dropped, by the time in the ID or in a column. A row that commits while prune runs stays, however old it says it is.
func TestPrunePartitions(t *testing.T) {
	for column, bounds := range map[string][]any{
		"":   {"id", uuidOf(30, 0), uuidOf(20, 0), uuidOf(10, 0), uuidOf(0, 0)},
		"At": {`"At"`, dateOf(30), dateOf(20), dateOf(10), dateOf(0)},
	} {
		admin := map[string]string{"": oldest(t), "At": newest(t)}[column]
		w := bareWorld(t, admin, "", func(c *config.Config) { c.Databases[0].Outbox[0].TimeColumn = column })
		w.exec(fmt.Sprintf(`CREATE TABLE outbox (id uuid, "At" timestamptz, aggregateid text, aggregatetype text DEFAULT 'order', payload json) PARTITION BY RANGE (%s);
			CREATE TABLE p1 PARTITION OF outbox FOR VALUES FROM ('%s') TO ('%s'); CREATE TABLE p2 PARTITION OF outbox FOR VALUES FROM ('%[3]s') TO ('%s');
			CREATE TABLE p3 PARTITION OF outbox FOR VALUES FROM ('%[4]s') TO ('%s'); CREATE TABLE rest PARTITION OF outbox DEFAULT`, bounds...))
		w.setup()
		row := func(daysAgo time.Duration, key string) string {
			return fmt.Sprintf("INSERT INTO outbox VALUES ('%s', '%s', '%s');", uuidOf(daysAgo, 7), dateOf(daysAgo), key)
		}
		w.exec(row(40, "old") + row(25, "old") + row(15, "old") + row(9, "old") + row(5, "young"))
		writer, err := pgx.Connect(t.Context(), w.dsn())
		if err != nil {
			t.Fatal(err)
		}
		write := func(sql string) {
			if _, err := writer.Exec(t.Context(), sql); err != nil {
				t.Fatal(err)
			}
		}
		write("BEGIN; SAVEPOINT s;" + row(15, "late"))
		var r *running
		o := w.pruneOptions()
		o.Say = func(string) { // at first, that it waits for the bridge: so it has its snapshot
			if r == nil {
				write("COMMIT")
				r = w.run("")
			}
		}
		if err := prune.Run(t.Context(), o); err != nil || !strings.Contains(w.outboxContent(), "late") {
			t.Errorf("the outbox has %q, %v, want the row that committed after the snapshot", w.outboxContent(), err)
		}
		write("BEGIN;" + row(5, "young")) // an open writer holds up the drop, and nothing else
		w.walEnd()                        // flushes the WAL of that writer, which prune would wait for
		if err := prune.Run(t.Context(), o); err != nil || !strings.Contains(w.outboxContent(), "p2") {
			t.Errorf("beside a writer the outbox has %q, %v", w.outboxContent(), err)
		}
		write("COMMIT")
		if err := w.pruneTo(o, "young/p3 rest"); err != nil {
			t.Error(err)
		}
		writer.Close(t.Context())
		if r.drain(); len(w.records()) != 7 {
			t.Errorf("%d records, want 7", len(w.records()))
		}
	}
}

func dateOf(daysAgo time.Duration) string {
	return time.Now().UTC().Add(-daysAgo * oneDay).Format(time.DateOnly)
}

// After a gap, `walferry recover` needs the rows, although the slot has confirmed them.
func TestPruneKeepsTheRowsOfAGap(t *testing.T) {
	w := newWorld(t, newest(t), nil)
	w.exec(insertWithID(uuidOf(8, 7), "missing"))
	w.exec("SELECT pg_replication_slot_advance($1, pg_current_wal_lsn())", w.prefix)
	mustSay(t, asError(t, prune.Run(t.Context(), w.pruneOptions())), bridge.Gap, "walferry recover")
	w.accept(false)
	mustSay(t, asError(t, prune.Run(t.Context(), w.pruneOptions())), bridge.Fatal, "walferry recover --from gap-", "checkpoint forget")
	withoutCheckpoints(w.cfg)
	mustSay(t, asError(t, prune.Run(t.Context(), w.pruneOptions())), bridge.Fatal, "without checkpoints")
	if got := w.outboxContent(); got != "missing/" {
		t.Errorf("the outbox has %q", got)
	}
}
