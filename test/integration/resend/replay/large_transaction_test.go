package replay

import (
	"errors"
	"fmt"
	"strconv"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/world"
)

// The window of max_bytes begins inside the transaction, so an advance would read it from its start, and free nothing.
func TestRetainDoesNotRereadAFinishedTransaction(t *testing.T) {
	world.Parallel(t)
	const window, transaction = 8, 24 // MiB
	const fill = "SELECT pg_logical_emit_message(true, 'filler', repeat('x', 1024)) FROM generate_series(1, %d * 1024)"
	for _, freedBy := range []string{"max_bytes", "max_age"} {
		t.Run(freedBy, func(t *testing.T) {
			pg := world.OwnPostgres(t, "18", servers.PostgresOptions{InitArgs: []string{"--wal-segsize=1"}, Settings: map[string]string{"autovacuum": "off"}})
			w := world.Retained(t, pg.DSN("postgres"), func(c *config.Config) {
				c.Checkpoint.Interval = 100 * time.Millisecond
				c.Databases[0].Retain = config.Retain{MaxBytes: window << 20, MaxAge: 24 * time.Hour}
			})
			o := w.Options("", zerolog.InfoLevel)
			o.RetainEvery = 100 * time.Millisecond
			leader := w.Start(o)
			publish := func() {
				w.Exec("SELECT pg_log_standby_snapshot()")
				w.Order("k", "1")
				w.AwaitCaughtUp()
				<-time.After(2 * o.RetainEvery)
			}
			mibs := func(sql string) int {
				n, err := strconv.Atoi(w.Query("SELECT (" + sql + ")::text"))
				if err != nil {
					t.Fatal(err)
				}
				return n >> 20
			}
			awaitWithinWindow := func(column string) {
				world.Await(t, column+" of the slots", func() error {
					publish()
					if mibs("SELECT max(pg_current_wal_lsn() - "+column+") FROM pg_replication_slots") > window+window/8 {
						return errors.New("it is before the window")
					}
					return nil
				})
			}
			w.Exec(fmt.Sprintf(fill, transaction))
			w.Exec("SELECT pg_switch_wal()") // the next step is far away
			awaitWithinWindow("confirmed_flush_lsn")
			publish()

			const readSQL = "SELECT sum(read_bytes) FROM pg_stat_io WHERE object = 'wal' AND backend_type = 'client backend'"
			before := mibs(readSQL)
			for range 10 {
				publish()
			}
			read := mibs(readSQL) - before
			kept := mibs("SELECT max(pg_current_wal_lsn() - restart_lsn) FROM pg_replication_slots")
			t.Logf("during ten events, retain has read %d MiB, and keeps %d MiB", read, kept)
			if read >= transaction || kept < transaction {
				t.Error("want the transaction to be kept, but not read again")
			}

			if freedBy == "max_age" {
				leader.Drain()
				o.Database.Retain.MaxAge = time.Second
				leader = w.Start(o)
			} else {
				w.Exec(fmt.Sprintf(fill, window+window/8))
			}
			awaitWithinWindow("restart_lsn")
			leader.Drain()
		})
	}
}
