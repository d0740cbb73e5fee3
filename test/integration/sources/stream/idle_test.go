package stream

import (
	"fmt"
	"testing"

	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/testkit/world"
)

// An outbox without events must not keep the WAL that other tables write.
func TestIdleOutboxFollowsTheWAL(t *testing.T) {
	world.Parallel(t)
	world.OnOldestAndNewestPostgres(t, func(t *testing.T, admin string) {
		w := world.New(t, admin, nil)
		w.Exec("CREATE TABLE other (id int, filler text)")
		r := w.Run("")
		r.AwaitState(monitor.Streaming)
		start := w.Postgres().InsertLSN()
		for range 4 {
			w.Exec("INSERT INTO other SELECT n, repeat('x', 500) FROM generate_series(1, 10000) n")
			w.Exec("DELETE FROM other")
			w.AwaitCaughtUp()
		}
		written := int64(w.Postgres().InsertLSN() - start)
		if written < 16<<20 {
			t.Fatalf("only %d bytes of WAL were written", written)
		}
		// Postgres frees WAL at what it noted of running transactions, which a checkpoint does.
		w.Exec("CHECKPOINT")
		var kept int64
		world.Await(t, "the WAL to be freed", func() error {
			kept = int64(w.Postgres().LSN("SELECT pg_current_wal_lsn()::text") - w.Postgres().LSN("SELECT restart_lsn::text FROM pg_replication_slots WHERE slot_name = $1", w.Prefix))
			if kept > 1<<20 {
				return fmt.Errorf("%d bytes of WAL are kept", kept)
			}
			return nil
		})
		s := r.Bridge.Status()
		if s.Sessions != 1 || !s.Ready || s.Inflight != 0 || !s.LastEvent.IsZero() {
			t.Errorf("status %+v", s)
		}
		r.Drain()
		if records := w.Records(); len(records) != 0 {
			t.Errorf("%d records", len(records))
		}
	})
}
