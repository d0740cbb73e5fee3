package oncall

import (
	"fmt"
	"strconv"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

func TestRetainDoesNotRereadWALBehindATransaction(t *testing.T) {
	t.Parallel()
	const step, steps = 4 << 20, 8 // a step is as large as max_bytes, so each makes an advance due
	for _, idleTimeout := range []string{"0", "1h"} {
		t.Run(idleTimeout, func(t *testing.T) {
			t.Parallel()
			pg := site.Postgres(t, servers.PostgresOptions{Settings: map[string]string{"idle_replication_slot_timeout": idleTimeout}})
			s := newScene(t, options{pg: pg, database: "retain: {max_bytes: 4MiB}"})
			number := func(sql string) int {
				n, err := strconv.Atoi(s.Query(sql))
				s.Check(err)
				return n
			}
			writeWAL := func() {
				s.Exec("SELECT pg_logical_emit_message(true, 'filler', repeat('x', $1))", step)
				s.Exec("SELECT pg_log_standby_snapshot()")
				s.CaughtUp()
				<-time.After(4 * time.Second) // the bridge looks at the end of WAL every few seconds
			}
			s.lead()
			conn, _ := s.begin()
			for range steps {
				writeWAL()
			}
			read := number("SELECT sum(read_bytes) FROM pg_stat_io WHERE object = 'wal' AND backend_type = 'client backend'")
			t.Logf("%d MiB of WAL were written, and retain has read %d MiB", step*steps>>20, read>>20)
			if read > step*steps {
				t.Error("want no more than was written")
			}

			_, err := conn.Exec(t.Context(), "COMMIT")
			s.Check(err)
			site.Await(t, "max_bytes to hold again", func() error {
				writeWAL()
				if kept := number("SELECT max(pg_current_wal_lsn() - restart_lsn) FROM pg_replication_slots"); kept > 4*step {
					return fmt.Errorf("the slots keep more than %d bytes", 4*step)
				}
				return nil
			})
		})
	}
}

func TestAReloadAdvancesANewRetentionSlot(t *testing.T) {
	t.Parallel()
	s := newScene(t, options{database: "audit: false"})
	s.lead()
	s.edit("audit: false", "retain: {max_bytes: 4MiB}")
	s.Do(0, "init", "run `walferry reload`")
	s.Do(0, "reload")
	const position = "SELECT confirmed_flush_lsn::text FROM pg_replication_slots WHERE slot_name LIKE '%retain'"
	created := s.Query(position)
	site.Await(t, "the retention slot to advance", func() error {
		s.Exec("SELECT pg_logical_emit_message(true, 'filler', repeat('x', 1000000)), pg_log_standby_snapshot()")
		s.CaughtUp()
		if s.Query(position) == created {
			return fmt.Errorf("it is still at %s", created)
		}
		return nil
	})
}
