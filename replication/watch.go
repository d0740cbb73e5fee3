package replication

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/lib/prepared"
	"github.com/walferry/walferry/internal/lib/wait"
)

// Watch polls a Stream's slot, walsender and publication over an ordinary SQL connection. For a temporary slot copy, it skips the publication.
//
// It also detects a fast shutdown. Postgres then closes ordinary connections immediately, but waits indefinitely for replication clients to confirm
// everything. So losing the SQL connection is the only sign of the shutdown.
//
// Between two polls, it lends its connection to Stream.Commits.
type Watch struct {
	Conn *pgx.Conn // owned by Run, which may replace the connection and closes it on return
	// KeepsConn makes Run leave Conn to the caller instead. It may be closed already.
	KeepsConn bool
	Stream    *Stream
	// Connect opens a new SQL connection to replace Conn. It reloads the credentials each time.
	Connect func(context.Context) (*pgx.Conn, error)
	// Interval is the longest time between two polls.
	Interval time.Duration
	// Grace is how long walferry may delay a Postgres shutdown.
	Grace time.Duration
	// Report is called with the slot's state after each poll that read it successfully.
	Report func(*Slot)
	// Checked is called after each poll with the error that prevented the checks, or nil.
	Checked func(error)
	// Connected is called with false when the SQL connection is lost, which may indicate a shutdown. It is called with true when reconnecting
	// has succeeded or was given up.
	Connected func(bool)
	// Matched is called when other tables match the patterns of Config.Tables than before. If it fails, the next poll calls it again.
	Matched func(ctx context.Context, before, now *Publication) error
	// Replaced, if not nil, is called before Matched. It updates was for each name that has passed to another table without a gap.
	Replaced func(ctx context.Context, was Membership, now *Publication) error
	// Verified, if not nil, is called after each successful check of the catalog, with the connection, for further queries of the catalog.
	Verified func(context.Context, *pgx.Conn)
	// Polled, if not nil, is like Verified, but is also called after a poll that has found the catalog unchanged.
	Polled func(context.Context, *pgx.Conn)

	known *Publication // as of the last poll

	snapshot string    // of the slot, before the last successful check of the catalog
	checked  time.Time // when that was
}

const (
	pollTimeout    = 5 * time.Second  // limits one poll of the slot and the publication
	matchedTimeout = time.Minute      // limits Replaced and Matched, which may have to look at hundreds of tables
	recheckAfter   = time.Minute      // the catalog is checked this often even without commits, because statistics arrive late
	connectTimeout = 20 * time.Second // limits one connection attempt, across all hosts of the DSN
)

// Run polls until ctx is done. If the server rejects ordinary connections for w.Grace, Run fails with ErrServerShutdown. It fails with a *hint.Error
// if the publication no longer covers the outbox tables, or a *GapError if it was altered between polls.
func (w *Watch) Run(ctx context.Context) error {
	if !w.KeepsConn {
		defer func() { pg.Close(context.WithoutCancel(ctx), w.Conn.PgConn()) }()
	}
	defer wait.Background(ctx, func(error) {}, w.keepSpare)()
	for ctx.Err() == nil {
		err := w.check(ctx)
		if w.Conn.IsClosed() && ctx.Err() == nil {
			w.Connected(false)
			err = w.reconnect(ctx)
			w.Connected(true)
		}
		if err != nil && ctx.Err() == nil {
			return err
		}
	}
	return nil
}

// check polls the walsender, the slot and the publication once. Then it waits until the next poll is due or the connection ends. It returns an error
// only for an invalid or altered publication; the next poll retries after other errors.
func (w *Watch) check(ctx context.Context) error {
	polling, cancel := context.WithTimeout(ctx, pollTimeout) // on timeout, pgx closes the connection
	prepared.Enable(polling, w.Conn, nil)
	slot, err := ReadSlot(polling, w.Conn, w.Stream.cfg.Slot)
	if err == nil {
		w.Stream.slot.Store(slot)
		w.Stream.Commits.seeList(slot.standbyNames)
		w.Report(slot)
	}
	checksCatalog := err == nil && w.mayHaveChanged(slot)
	if checksCatalog && w.Stream.cfg.Copy == "" { // a slot copy decodes old WAL with the catalog of that time, so today's publication is irrelevant
		var p *Publication
		if p, err = CheckPublication(polling, w.Conn, w.Stream.cfg.Publication, w.Stream.cfg.Tables); err == nil {
			err = w.compare(ctx, slot, p)
		}
	}
	cancel()
	_, invalid := errors.AsType[*hint.Error](err)
	_, gap := errors.AsType[*GapError](err)
	if invalid || gap {
		return err
	}
	w.Checked(err)
	if checksCatalog && err == nil {
		w.snapshot = slot.Snapshot
		w.checked = time.Now()
		if w.Verified != nil {
			w.Verified(ctx, w.Conn)
		}
	}
	if err == nil && w.Polled != nil {
		w.Polled(ctx, w.Conn)
	}
	busy := cmp.Or(w.Stream.Server.SenderTimeout, silenceDefault) / 3 // poll often enough for Feedback to know whether the walsender is busy
	due, cancel := context.WithTimeout(ctx, min(w.Interval, busy))
	defer cancel()
	for due.Err() == nil && !w.Conn.IsClosed() {
		if isWanted := w.idle(due); isWanted {
			w.pool().polling.lend(due, w.Conn)
		}
	}
	return nil
}

func (w *Watch) pool() *pool { return w.Stream.Commits.pool }

// idle waits until ctx ends, or the connection is lost or wanted.
func (w *Watch) idle(ctx context.Context) (isWanted bool) {
	ctx, cancel := context.WithCancel(ctx)
	wanted := make(chan bool)
	go func() {
		select {
		case <-w.pool().polling.wanted:
			cancel()
			wanted <- true
		case <-ctx.Done():
			wanted <- false
		}
	}()
	_, _ = w.Conn.WaitForNotification(ctx) // no notification is ever sent
	cancel()
	return <-wanted
}

// keepSpare opens a second connection whenever one is wanted, and lends it for a while. Other
// connections of the process may displace it. It returns nil when ctx ends.
func (w *Watch) keepSpare(ctx context.Context) error {
	for spare := &w.pool().spare; ; wait.For(ctx, sparePause) {
		select {
		case <-spare.wanted:
		case <-ctx.Done():
			return nil
		}
		// After a refusal, questions wait for the connection of the polls.
		_ = w.Stream.cfg.Conn.Optional(ctx, func(ctx context.Context) error {
			conn, err := w.dial(ctx)
			if err != nil {
				return err
			}
			defer pg.Close(context.WithoutCancel(ctx), conn.PgConn())
			for opened := time.Now(); time.Since(opened) < spareFor && ctx.Err() == nil && !conn.IsClosed(); {
				spare.lend(ctx, conn)
			}
			return nil
		})
	}
}

// mayHaveChanged reports whether the catalog must be checked again. It changes only by a commit, which also changes the snapshot.
func (w *Watch) mayHaveChanged(slot *Slot) bool {
	return slot.Snapshot == "" || slot.Snapshot != w.snapshot || time.Since(w.checked) >= recheckAfter
}

// compare verifies that the publication p is unchanged. It detects even a change that was reverted since the last poll.
func (w *Watch) compare(ctx context.Context, slot *Slot, p *Publication) error {
	ctx, cancel := context.WithTimeout(ctx, matchedTimeout)
	defer cancel()
	before := cmp.Or(w.known, w.Stream.Publication)
	was := maps.Clone(before.Membership)
	for oid, name := range p.Names { // under a new name, a table may still match its pattern
		if former := before.Names[oid]; former != "" && was[name] == "" {
			was[name] = before.Membership[former]
		}
	}
	sameTables := slices.Equal(before.Matches, p.Matches) && (len(p.Matches) == 0 || maps.Equal(before.Names, p.Names))
	if !sameTables && w.Replaced != nil {
		if err := w.Replaced(ctx, was, p); err != nil {
			return err
		}
	}
	if changed := was.Changed(p.Membership); changed != "" {
		return &GapError{Slot: slot.Name, Reason: changed + "; that can also affect events shortly before this LSN", From: slot.ConfirmedFlush}
	}
	if sameTables {
		return nil
	}
	if !w.Stream.cfg.LocalOnly {
		p.Membership[replicatedKey] = "yes"
	}
	if err := w.Matched(ctx, before, p); err != nil {
		return err
	}
	w.known = p
	return nil
}

// reconnect retries until it has a new SQL connection. If the server is still down after w.Grace, it fails with ErrServerShutdown.
func (w *Watch) reconnect(ctx context.Context) (err error) {
	lost := time.Now()
	commits := w.Stream.Commits
	if pg.WasTerminated(w.Conn) {
		commits.shutdown.Store(&shutdown{deadline: lost.Add(max(w.Grace, pollTimeout))})
	}
	poll(ctx, func() bool {
		err = w.connect(ctx)
		commits.pool.refusal.Store(new(err))
		signs := commits.shutdown.Load().after(err)
		commits.shutdown.Store(signs)
		if err == nil {
			return true
		}
		w.Checked(err)
		mayHaveCrashed := signs == nil && time.Since(lost) < pollTimeout
		if mayHaveCrashed && commits.List().delaysEvents() { // while an event waits, no read would fail
			w.Stream.doubted.Store(true)
		}
		if isDown(err) && time.Since(lost) >= w.Grace {
			err = fmt.Errorf("slot %q: %w", w.Stream.cfg.Slot, ErrServerShutdown)
			return true
		}
		return false
	})
	return err
}

func (w *Watch) connect(ctx context.Context) error {
	conn, err := w.dial(ctx)
	if err != nil {
		return err
	}
	w.Conn = conn
	w.snapshot = ""
	return nil
}

// dial opens a connection to the stream's server.
func (w *Watch) dial(ctx context.Context) (*pgx.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	conn, err := w.Connect(ctx)
	if err != nil {
		return nil, err
	}
	if err := w.Stream.checkSameServer(ctx, conn); err != nil {
		_ = conn.Close(ctx) // the connection was only used for reading, so a close error is harmless
		return nil, err
	}
	return conn, nil
}
