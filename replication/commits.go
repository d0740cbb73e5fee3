package replication

import (
	"cmp"
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/event"
)

// Commits keeps a stream from overtaking the COMMITs that wait for a synchronous standby server.
// Postgres sends such a transaction as soon as it is on its own disk, and a failover may still lose
// it. There are two rules (docs/adr/0021):
//
//   - An event waits until a snapshot shows its transaction: see Await.
//   - If * matches the walsender, an LSN is confirmed only when no COMMIT before it can still wait,
//     because Postgres takes the confirmation for that of a standby: see confirmable.
//
// It asks on the connections of the stream's Watch, which must run. Only the goroutine that reads
// the stream may call Visible and Await.
type Commits struct {
	// Waits, if not nil, is called when an event has waited for seconds, when the cause changes, and
	// with nil when that event may be published.
	Waits func(*CommitWait)

	application string                   // of the walsender
	list        atomic.Int32             // the StandbyList, as last seen
	shutdown    atomic.Pointer[shutdown] // nil unless there are signs of one
	pool        *pool

	// These belong to the goroutine that reads the stream.
	visible    event.LSN // commit LSN of the last transaction that was found visible
	snapshot   snapshot  // the last one that Await has got
	snapshotAt time.Time

	// held belongs to Feedback.
	held heldLSN
}

// CommitWait describes an event that waits for its transaction to become visible.
type CommitWait struct {
	XID uint32
	// Err is nil if the COMMIT waits for a standby server. Otherwise Postgres cannot be asked.
	Err error
}

const (
	// The pause between two questions grows with the wait, by an eighth of it.
	shortestPause = time.Millisecond
	longestPause  = 250 * time.Millisecond
	// standbyDelay is how long a COMMIT must have waited for its standby to count as missing. Each
	// COMMIT waits for a moment.
	standbyDelay = 250 * time.Millisecond
	// reportAfter is how long an event waits before Commits.Waits is called.
	reportAfter = 5 * time.Second
)

// List returns what synchronous_standby_names meant for the stream when it was last read.
func (c *Commits) List() StandbyList { return StandbyList(c.list.Load()) }

func (c *Commits) seeList(names string) StandbyList {
	list := ParseStandbyList(names, c.application)
	c.list.Store(int32(list))
	return list
}

// Visible reports whether the events of a transaction may be published without Await.
func (c *Commits) Visible(xid uint32, commit event.LSN) bool {
	if commit == c.visible {
		return true
	}
	if c.isHidden(xid, commit) && !c.isShuttingDown() {
		return false
	}
	c.visible = commit
	return true
}

func (c *Commits) isShuttingDown() bool {
	signs := c.shutdown.Load()
	return signs != nil && signs.isCertain
}

func (c *Commits) isHidden(xid uint32, commit event.LSN) bool {
	return c.List().delaysEvents() && !c.snapshot.shows(xid, commit)
}

// Await waits until other sessions can see a transaction. It fails with ErrInterrupted when stop
// is done, and with the cause of ctx. idle is called before each pause, and may return a time until
// which the pause does no harm.
//
// While Postgres shuts down, nobody can ask it, and it waits for its standbys to get all WAL. So
// the wait ends then. It fails with ErrServerShutdown instead if the standby was missing already, or
// if a shutdown stays a suspicion.
func (c *Commits) Await(ctx, stop context.Context, xid uint32, commit event.LSN, idle func() time.Time) error {
	w := commitWait{began: time.Now(), report: c.Waits}
	// A snapshot of a moment ago has not shown the transaction, so the next would hardly do so.
	pauses := time.Since(c.snapshotAt) < shortestPause
	for drains := false; !drains && c.isHidden(xid, commit); pauses = true {
		if pauses {
			w.pause(ctx, stop, idle())
		}
		switch signs := c.shutdown.Load(); {
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case stop.Err() != nil:
			return ErrInterrupted
		case signs == nil, !signs.isCertain && time.Now().Before(signs.deadline):
			w.note(xid, c.refresh(ctx, w.isUrgent()))
		case signs.isCertain && !w.lacksStandby():
			drains = true
		default:
			return fmt.Errorf("transaction %d is left for the next session: %w", xid, ErrServerShutdown)
		}
	}
	w.end()
	c.visible = commit
	return nil
}

// refresh replaces the snapshot of Await.
func (c *Commits) refresh(ctx context.Context, urgent bool) error {
	return c.pool.use(ctx, urgent, func(ctx context.Context, conn *pgx.Conn) error {
		s, err := readSnapshot(ctx, conn)
		if err != nil {
			return err
		}
		c.seeList(s.standbyNames)
		c.snapshot = s
		c.snapshotAt = time.Now()
		return nil
	})
}

// commitWait is the state of one call of Await.
type commitWait struct {
	began time.Time
	// firstAnswer and lastAnswer are the times of the snapshots that it has got.
	firstAnswer, lastAnswer time.Time

	report   func(*CommitWait)
	reported *CommitWait
}

func (w *commitWait) lacksStandby() bool { return w.lastAnswer.Sub(w.firstAnswer) >= standbyDelay }

// isUrgent reports whether the next question is worth a further connection. It is not while the standby
// is known to be missing, because the sessions whose COMMITs wait fill the server then.
func (w *commitWait) isUrgent() bool { return time.Since(w.lastAnswer) >= reportAfter/2 }

func (w *commitWait) pause(ctx, stop context.Context, until time.Time) {
	pause := min(time.Since(w.began)/8, longestPause)
	select {
	case <-time.After(max(pause, shortestPause, time.Until(until))):
	case <-ctx.Done():
	case <-stop.Done():
	}
}

// note takes the result of a question, and reports a long wait.
func (w *commitWait) note(xid uint32, err error) {
	now := time.Now()
	if err == nil {
		w.firstAnswer = cmp.Or(w.firstAnswer, now)
		w.lastAnswer = now
	}
	if w.report == nil || now.Sub(w.began) < reportAfter {
		return
	}
	var found CommitWait
	switch {
	case now.Sub(w.lastAnswer) >= reportAfter:
		found = CommitWait{XID: xid, Err: err}
	case w.lacksStandby():
		found = CommitWait{XID: xid}
	default:
		return
	}
	if w.reported == nil || (w.reported.Err == nil) != (found.Err == nil) {
		w.reported = &found
		w.report(w.reported)
	}
}

func (w *commitWait) end() {
	if w.reported != nil {
		w.report(nil)
	}
}

// heldLSN is an LSN that may be confirmed when the transactions before nextXID have ended. Any of
// them may have committed before it, and wait. It is zero if there is none.
type heldLSN struct {
	lsn     event.LSN
	nextXID uint32
	since   time.Time
}

// confirmable reads the list on conn, and returns an LSN up to lsn whose confirmation releases no
// COMMIT, or 0. The walsender must have sent lsn before the call.
func (c *Commits) confirmable(ctx context.Context, conn *pgx.Conn, lsn event.LSN) (safe event.LSN, _ error) {
	s, err := readSnapshot(ctx, conn)
	if err != nil {
		return 0, err
	}
	list := c.seeList(s.standbyNames)
	if list != Wildcard || s.showsAllBefore(s.nextXID) {
		c.held = heldLSN{}
		return lsn, nil
	}
	if c.held.lsn != 0 && s.showsAllBefore(c.held.nextXID) {
		safe = c.held.lsn
		c.held = heldLSN{}
	}
	// A later LSN does not replace a held one, or none would be confirmed while transactions overlap.
	if c.held.lsn == 0 && lsn > safe {
		c.held = heldLSN{lsn: lsn, nextXID: s.nextXID, since: time.Now()}
	}
	return safe, nil
}

// heldFor returns for how long an LSN has been held, or 0.
func (c *Commits) heldFor() time.Duration {
	if c.held.lsn == 0 {
		return 0
	}
	return time.Since(c.held.since)
}
