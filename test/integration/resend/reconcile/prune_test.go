package reconcile

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/commands/prune"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/testkit/world"
)

// uuidOf returns a UUID that begins with a time so many days ago, as those of version 7 do.
func uuidOf(daysAgo time.Duration, version int) string {
	ms := time.Now().Add(-daysAgo * world.OneDay).UnixMilli()
	return fmt.Sprintf("%08x-%04x-%d000-8000-000000000000", ms>>16, ms&0xffff, version)
}

func insertWithID(id, key string) string {
	return fmt.Sprintf("INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload) VALUES ('%s', 'order', '%s', 'T', '{}');", id, key)
}

// Old rows go, but not before the bridge has confirmed them, and not if their age is unknown.
func TestPrune(t *testing.T) {
	world.Parallel(t)
	w := world.New(t, world.Newest(t), nil)
	w.Exec(`INSERT INTO outbox SELECT overlay($1 PLACING lpad(i::text, 12, '0') FROM 25)::uuid, 'order', 'old', 'T', to_json(repeat('x', 1500))
		FROM generate_series(1, 3000) i`, uuidOf(8, 7)) // more than two steps
	w.Exec(insertWithID(uuidOf(6, 7), "young"))
	path := w.ConfigFile("")
	world.Walferry(t, "prune", "--config", path).Exit(64)
	if _, said := world.Walferry(t, "prune", "--config", path, "--keep", "7d", "--timeout", "10ms").Exit(1); !strings.Contains(said, "start `walferry run") {
		t.Errorf("without a bridge it says %q", said)
	}
	waiting := world.Walferry(t, "prune", "--config", path, "--keep", "7d")
	world.Await(t, "prune to wait", func() error {
		if waiting.Stdout() == "" {
			return errors.New("it says nothing")
		}
		return waiting.Cmd.Process.Signal(os.Interrupt)
	})
	if _, said := waiting.Exit(1); !strings.Contains(said, "interrupted") {
		t.Errorf("after Ctrl-C it says %q", said)
	}
	w.Run("")
	world.Await(t, "a dry run to count the old rows", func() error {
		if said, _ := world.Walferry(t, "prune", "--config", path, "--keep", "7d", "--dry-run").Exit(0); !strings.Contains(said, "would delete 3000 rows") {
			return fmt.Errorf("it says %q", said)
		}
		return nil
	})
	if got := w.Postgres().OutboxContent(); got != "old young/" {
		t.Errorf("after a dry run the outbox has %q", got)
	}
	w.Exec(insertWithID(uuidOf(8, 4), "random"))
	world.MustSay(t, world.AsError(t, w.Commands().PruneTo(w.Commands().PruneOptions(), "random young/")), bridge.Fatal, "1 row", "outbox.time_column")
	if n := len(w.Records()); n != 3002 {
		t.Errorf("%d records, want 3002", n)
	}
}

// Partitions are dropped, by the time in the ID or in a column. A row that commits while prune runs stays, however old it says it is.
func TestPrunePartitions(t *testing.T) {
	world.Parallel(t)
	for column, bounds := range map[string][]any{
		"":   {"id", uuidOf(30, 0), uuidOf(20, 0), uuidOf(10, 0), uuidOf(0, 0)},
		"At": {`"At"`, dateOf(30), dateOf(20), dateOf(10), dateOf(0)},
	} {
		admin := map[string]string{"": world.Oldest(t), "At": world.Newest(t)}[column]
		w := world.Bare(t, admin, "", func(c *config.Config) { c.Databases[0].Outbox[0].TimeColumn = column })
		w.Exec(fmt.Sprintf(`CREATE TABLE outbox (id uuid, "At" timestamptz, aggregateid text, aggregatetype text DEFAULT 'order', payload json) PARTITION BY RANGE (%s);
			CREATE TABLE p1 PARTITION OF outbox FOR VALUES FROM ('%s') TO ('%s'); CREATE TABLE p2 PARTITION OF outbox FOR VALUES FROM ('%[3]s') TO ('%s');
			CREATE TABLE p3 PARTITION OF outbox FOR VALUES FROM ('%[4]s') TO ('%s'); CREATE TABLE rest PARTITION OF outbox DEFAULT`, bounds...))
		w.Setup()
		row := func(daysAgo time.Duration, key string) string {
			return fmt.Sprintf("INSERT INTO outbox VALUES ('%s', '%s', '%s');", uuidOf(daysAgo, 7), dateOf(daysAgo), key)
		}
		w.Exec(row(40, "old") + row(25, "old") + row(15, "old") + row(9, "old") + row(5, "young"))
		writer, err := pgx.Connect(t.Context(), w.DSN())
		if err != nil {
			t.Fatal(err)
		}
		write := func(sql string) {
			if _, err := writer.Exec(t.Context(), sql); err != nil {
				t.Fatal(err)
			}
		}
		write("BEGIN; SAVEPOINT s;" + row(15, "late"))
		var r *world.Running
		o := w.Commands().PruneOptions()
		o.Say = func(string) { // at first, that it waits for the bridge: so it has its snapshot
			if r == nil {
				write("COMMIT")
				r = w.Run("")
			}
		}
		if err := prune.Run(t.Context(), o); err != nil || !strings.Contains(w.Postgres().OutboxContent(), "late") {
			t.Errorf("the outbox has %q, %v, want the row that committed after the snapshot", w.Postgres().OutboxContent(), err)
		}
		write("BEGIN;" + row(5, "young")) // an open writer holds up the drop, and nothing else
		w.Postgres().WALEnd()             // flushes the WAL of that writer, which prune would wait for
		if err := prune.Run(t.Context(), o); err != nil || !strings.Contains(w.Postgres().OutboxContent(), "p2") {
			t.Errorf("beside a writer the outbox has %q, %v", w.Postgres().OutboxContent(), err)
		}
		write("COMMIT")
		if err := w.Commands().PruneTo(o, "young/p3 rest"); err != nil {
			t.Error(err)
		}
		writer.Close(t.Context())
		r.Drain()
		if len(w.Records()) != 7 {
			t.Errorf("%d records, want 7", len(w.Records()))
		}
	}
}

func dateOf(daysAgo time.Duration) string {
	return time.Now().UTC().Add(-daysAgo * world.OneDay).Format(time.DateOnly)
}

// After a gap, `walferry recover` needs the rows, although the slot has confirmed them.
func TestPruneKeepsTheRowsOfAGap(t *testing.T) {
	world.Parallel(t)
	w := world.New(t, world.Newest(t), nil)
	w.Exec(insertWithID(uuidOf(8, 7), "missing"))
	w.Exec("SELECT pg_replication_slot_advance($1, pg_current_wal_lsn())", w.Prefix)
	world.MustSay(t, world.AsError(t, prune.Run(t.Context(), w.Commands().PruneOptions())), bridge.Gap, "walferry repair")
	w.Commands().Accept(false)
	world.MustSay(t, world.AsError(t, prune.Run(t.Context(), w.Commands().PruneOptions())), bridge.Fatal, "walferry repair", "--gap gap-")
	world.WithoutCheckpoints(w.Cfg)
	world.MustSay(t, world.AsError(t, prune.Run(t.Context(), w.Commands().PruneOptions())), bridge.Fatal, "without checkpoints")
	if got := w.Postgres().OutboxContent(); got != "missing/" {
		t.Errorf("the outbox has %q", got)
	}
}
