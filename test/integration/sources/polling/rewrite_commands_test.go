package polling

import (
	"strings"
	"testing"
)

// migrations each hide the rows of the table from a snapshot that was taken before they commit.
var migrations = map[string]string{
	"rewrite":   rewrite,
	"partition": "ALTER TABLE outbox DETACH PARTITION p0; " + strings.Replace(rewrite, "outbox", "p0", 1) + "ALTER TABLE outbox ATTACH PARTITION p0 FOR VALUES FROM (0) TO (1000)",
	"refill":    "LOCK outbox; CREATE TEMP TABLE kept AS TABLE outbox; TRUNCATE outbox; INSERT INTO outbox TABLE kept",
	"swap": `LOCK outbox; CREATE TABLE fresh (LIKE outbox INCLUDING ALL); INSERT INTO fresh TABLE outbox;
		ALTER TABLE outbox RENAME TO former; ALTER TABLE fresh RENAME TO outbox`,
}

// withSlot returns a world with the rows 1 and 2 in a partitioned table, which is read from the WAL. init has not run.
func withSlot(t *testing.T) *world {
	w := toJetStream(apart(t))
	w.Exec(partitionedSQL + insert(1, 2))
	w.configure("time_column: written, order_column: seq").toWAL()
	return w
}

func TestCommandsReadAgainAfterAMigration(t *testing.T) {
	t.Parallel()
	for name, migration := range migrations {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := withSlot(t)
			w.Do(0, "init --no-backfill")
			commands := map[string]string{
				"replay --from-table --to stdout":                        `"value":"2"`,
				"find " + w.Query("SELECT id FROM outbox WHERE seq = 2"): "public.outbox",
			}
			for command, want := range commands {
				locked := w.session("BEGIN;" + migration)
				p := w.Start(strings.Fields(command)...)
				locked.commitWhenAwaited()
				p.Wait()
				if !strings.Contains(p.Stdout(), want) {
					t.Errorf("%s: got %q, want %s in it", command, p.Output(), want)
				}
				w.Exec("DROP TABLE IF EXISTS former CASCADE; ALTER TABLE outbox ALTER seq DROP DEFAULT")
			}
		})
	}
}

func TestRewriteDuringReconcile(t *testing.T) {
	t.Parallel()
	w := withSlot(t)
	w.Do(0, "init --accept-gap") // unlike --no-backfill, it leaves the older rows to a repair
	w.Exec(insert(3))
	p := w.Start("reconcile", "--repair") // it takes its snapshot, and then waits for the bridge
	p.AwaitOutput("start `walferry run`")
	w.Exec(rewrite)
	w.run()
	p.Exit(0)
	w.expect("3 1 2")
}

func TestRewriteDuringBackfillAndRecovery(t *testing.T) {
	t.Parallel()
	w := withSlot(t)
	w.duringSlotCreation(rewrite, "init", "--backfill").Exit(1, "was rewritten")
	w.Do(0, "init --backfill")
	w.expect("1 2")
	w.Exec("SELECT pg_drop_replication_slot('walferry_shop')")
	w.Exec(insert(3))
	w.duringSlotCreation(rewrite, "recover").Exit(1, "was rewritten")
	w.Do(0, "recover")
	w.expect("1 2 3")
}

func TestRewriteDuringPrune(t *testing.T) {
	t.Parallel()
	w := partitioned(toFile(apart(t)))
	p := w.run()
	w.Exec(insert(1, 2))
	w.expect("1 2")
	p.Stop()
	w.Exec(insert(3))
	locked := w.session("BEGIN;" + rewrite)
	p = w.Start("prune", "--keep", "7d")
	locked.commitWhenAwaited()
	p.Exit(0)
	w.Do(0, "prune --keep 7d", "kept 1 old row that polling has not sent")
	if got := w.Query("SELECT string_agg(payload::text, ' ') FROM outbox"); !strings.HasSuffix(got, "3") {
		t.Errorf("got the rows %q, want row 3 among them", got)
	}
}
