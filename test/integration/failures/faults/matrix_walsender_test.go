//go:build faults

package faults

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/world"
)

// skipTimeout is a wal_sender_timeout. Postgres 14 and 15 need longer than that, and than the 5 s between two looks at the slot, to skip
// rewriteRows.
const (
	skipTimeout = 3 * time.Second
	rewriteRows = 8_000_000
)

// skipRewrites has events after transactions without any that take the walsender longer than wal_sender_timeout.
func skipRewrites(f *faultRun) {
	for version, rewrite := range map[string]string{
		"14": "ALTER TABLE large ALTER g TYPE bigint",
		"15": "REFRESH MATERIALIZED VIEW copy",
	} {
		pg := world.OwnPostgres(f.T, version, servers.PostgresOptions{Settings: map[string]string{"max_wal_size": "4GB"}})
		w := world.Bare(f.T, pg.DSN("postgres"), "", func(cfg *config.Config) { senderTimeout(cfg, skipTimeout) })
		w.Exec(fmt.Sprintf("CREATE TABLE large AS SELECT g, md5(g::text) FROM generate_series(1, %d) g", rewriteRows))
		if strings.Contains(rewrite, "VIEW") {
			w.Exec("CREATE MATERIALIZED VIEW copy AS SELECT * FROM large")
		}
		w.Setup() // the slot begins after that
		r := w.Run("")
		r.AwaitState(monitor.Streaming)
		w.Exec(rewrite)
		want, began, said := w.Order("k", "1"), time.Now(), false
		end := w.Postgres().InsertLSN()
		world.AwaitWithin(f.T, 10*time.Minute, "the event behind "+rewrite, func() error {
			if s := r.Bridge.Status(); s.WaitsFor == "walsender" && !s.Ready {
				said = true
			}
			if w.Postgres().Confirmed() < end {
				return errors.New("not confirmed")
			}
			return nil
		})
		f.note("%s: %s after %s;", version, rewrite, short(time.Since(began)))
		if s := r.Bridge.Status(); s.Sessions != 1 || !said {
			f.Errorf("%d sessions, want 1 that has said why it waits (%t): %s", s.Sessions, said, s.LastError)
		}
		r.Drain()
		w.MustPublish("order", want)
	}
}

// hangWalsender stops a walsender for good while it decodes: the status names it, and what it says to do helps.
func hangWalsender(f *faultRun) {
	w := world.New(f.T, world.Newest(f.T), func(cfg *config.Config) { senderTimeout(cfg, skipTimeout) })
	r := w.Run("")
	r.AwaitState(monitor.Streaming)
	const holder = "SELECT active_pid::text FROM pg_replication_slots WHERE slot_name = $1"
	pid, err := strconv.Atoi(w.Query(holder, w.Prefix))
	if err != nil {
		f.Fatal(err)
	}
	w.Exec("CREATE TABLE other (id int)")
	f.hangWhileItDecodes(w, pid)
	f.Cleanup(func() { _ = syscall.Kill(pid, syscall.SIGCONT) })
	want := w.Order("k", "1")
	world.Await(f.T, "the status to name the walsender", func() error {
		if s := r.Bridge.Status(); s.Sessions != 1 || s.Ready || !strings.Contains(s.Reason, fmt.Sprintf("pg_terminate_backend(%d)", pid)) {
			return fmt.Errorf("%+v", s)
		}
		return nil
	})
	w.Exec("SELECT pg_terminate_backend($1)", pid)
	if err := syscall.Kill(pid, syscall.SIGCONT); err != nil { // a process that is stopped takes no other signal
		f.Fatal(err)
	}
	w.AwaitCaughtUp()
	r.Drain()
	w.MustPublish("order", want)
}

// hangWhileItDecodes stops the process at a moment when it waits for nothing.
func (f *faultRun) hangWhileItDecodes(w *world.World, pid int) {
	f.Helper()
	const waits = "SELECT coalesce(wait_event, '') FROM pg_stat_activity WHERE pid = $1"
	world.Await(f.T, "the walsender to decode", func() error {
		w.Exec("INSERT INTO other SELECT generate_series(1, 100000)")
		if err := syscall.Kill(pid, syscall.SIGSTOP); err != nil {
			return err
		}
		if got := w.Query(waits, pid); got != "" {
			return errors.Join(errors.New(got), syscall.Kill(pid, syscall.SIGCONT))
		}
		return nil
	})
}
