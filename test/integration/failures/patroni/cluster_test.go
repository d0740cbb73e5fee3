//go:build patroni

package patroni

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/testkit/site"
)

func (s *stack) standby() int { return 1 - s.primary }

// on returns the maintenance database of a node.
func (s *stack) on(node int) *site.Site {
	return &site.Site{T: s.T, DSN: superuser(s.cluster.Addr(node), "postgres")}
}

// awaitTrue waits until a condition in SQL holds. The server may be down meanwhile.
func (s *stack) awaitTrue(at *site.Site, condition string, args ...any) {
	s.T.Helper()
	s.await(condition, func() error {
		ctx, cancel := context.WithTimeout(s.T.Context(), site.Patience)
		defer cancel()
		conn, err := pgx.Connect(ctx, at.DSN)
		if err != nil {
			return err
		}
		defer func() { _ = conn.Close(ctx) }()
		var holds bool
		if err := conn.QueryRow(ctx, "SELECT (SELECT "+condition+") IS TRUE", args...).Scan(&holds); err != nil || holds {
			return err
		}
		return errors.New("it does not hold")
	})
}

func (s *stack) logOf(node int) string {
	log, err := s.cluster.NodeLog(node)
	s.Check(err)
	return log
}

// restarted is what Postgres logs when a standby server starts after a clean stop.
const restarted = "database system was shut down in recovery"

// history counts what has happened to standby servers so far.
type history struct{ restarts, rewinds, earlyCopies int }

func (s *stack) history() history {
	logs := s.logOf(0) + s.logOf(1)
	return history{
		restarts:    strings.Count(logs, restarted),
		rewinds:     strings.Count(logs, "pg_rewind exit code=0"),
		earlyCopies: strings.Count(logs, "Failed to advance logical replication slot '"+s.Name+"': UndefinedFile"),
	}
}

// expectRestarts allows one restart of a standby server for each copy that Patroni has to make. pg_rewind removes all slots, and
// Patroni may also run it after a switchover.
//
// A new standby server has no WAL from before its base backup. If Patroni copies the slot of the
// events before its restart_lsn has reached that backup, it has to copy it again.
func (s *stack) expectRestarts(before history, newCopy bool) {
	s.T.Helper()
	now := s.history()
	allowed := now.rewinds - before.rewinds
	if newCopy {
		allowed += 1 + now.earlyCopies - before.earlyCopies
	}
	if !s.patroniCopies {
		allowed = 0
	}
	got := now.restarts - before.restarts
	s.T.Logf("restarts of the standby server: %d", got)
	if got > allowed {
		s.T.Errorf("got %d restarts, want at most %d", got, allowed)
	}
}

// editConfig merges YAML into Patroni's dynamic configuration. A setting goes with it, which shows when a node has read both.
func (s *stack) editConfig(yaml string, flags ...string) {
	s.T.Helper()
	s.edits++
	mark := fmt.Sprint(4+s.edits, "MB")
	s.Check(s.cluster.Control(s.T.Context(), yaml, append([]string{"edit-config", "--apply", "-", "--pg", "work_mem=" + mark}, flags...)...))
	for node := range 2 {
		s.awaitTrue(s.on(node), "current_setting('work_mem') = $1", mark)
	}
}

// awaitReplay waits until the standby server streams, and has all WAL that exists now.
func (s *stack) awaitReplay() {
	s.T.Helper()
	now := s.Query("SELECT pg_current_wal_lsn()")
	s.awaitTrue(s.on(s.standby()), "pg_last_wal_replay_lsn() >= $1::pg_lsn FROM pg_stat_wal_receiver WHERE status = 'streaming'", now)
}

// awaitCopy waits until the standby server has a copy of the slot that follows the original.
func (s *stack) awaitCopy() {
	s.T.Helper()
	now := s.Query("SELECT pg_current_wal_lsn()")
	s.awaitTrue(s.on(s.standby()), "confirmed_flush_lsn >= $2::pg_lsn AND NOT temporary AND wal_status <> 'lost' FROM pg_replication_slots WHERE slot_name = $1", s.Name, now)
	if !s.patroniCopies {
		return
	}
	s.await("Patroni to call its copy safe", func() error {
		log := s.logOf(s.standby())
		if strings.LastIndex(log, s.Name+" is safe to be used after a failover") < strings.LastIndex(log, restarted) {
			return errors.New("it does not")
		}
		return nil
	})
}

// awaitPrimary waits until HAProxy leads to a node that takes writes, and no longer to the other one.
func (s *stack) awaitPrimary(node int) {
	s.T.Helper()
	s.primary = node
	s.awaitTrue(s.Site, "NOT pg_is_in_recovery() AND '127.0.0.1:' || inet_server_port() = $1", s.cluster.Addr(node))
	s.await("HAProxy", func() error { return s.cluster.LeadsOnlyTo("primary", node) })
}

func (s *stack) switchOver() {
	s.T.Helper()
	s.awaitReplay()
	s.await("the standby server", func() error { return s.cluster.LeadsOnlyTo("replica", s.standby()) })
	s.Check(s.cluster.Control(s.T.Context(), "", "switchover", fmt.Sprint("--candidate=node", s.standby())))
	s.awaitPrimary(s.standby())
}

// reinit replaces the standby server by a new base backup.
func (s *stack) reinit() {
	s.T.Helper()
	now := s.Query("SELECT now()")
	s.Check(s.cluster.Control(s.T.Context(), "", "reinit", "test", fmt.Sprint("node", s.standby())))
	s.awaitTrue(s.on(s.standby()), "pg_postmaster_start_time() > $1::timestamptz", now)
	s.awaitReplay()
}

// writeWAL writes at least so many segments of 1 MiB, and lets the standby server keep up.
func (s *stack) writeWAL(mib int) {
	const batch = 8
	for written := 0; written < mib; written += batch {
		s.Exec(strings.Repeat("BEGIN; SELECT pg_current_xact_id(); COMMIT; SELECT pg_switch_wal();", batch))
		s.Exec("CHECKPOINT") // a slot can release WAL only up to a record of the running transactions
		s.awaitReplay()
	}
}
