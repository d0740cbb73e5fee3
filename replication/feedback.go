package replication

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/lib/wait"
)

// Feedback confirms LSNs to Postgres, and is the only writer to the replication socket. It never waits for Stream.Receive, Kafka or a
// query, so a stalled broker cannot make the connection exceed wal_sender_timeout.
type Feedback struct {
	Stream *Stream
	// Confirmable returns the LSN that may be confirmed. It never decreases.
	Confirmable func() event.LSN
	// Tick is called at each tick with the last LSN that was confirmed to Postgres.
	Tick func(confirmed event.LSN)
	// NextTick, if not nil, returns the channel of the next tick. By default there is one every 100 ms.
	NextTick func() <-chan time.Time
	// HasStore says that a checkpoint stands for the slot's position, so that confirmations may be rare under *.
	HasStore bool

	silent      atomic.Bool
	confirmed   event.LSN // by the last status update with a flush position
	confirmedAt time.Time
	deferred    event.LSN // the last LSN that was cleared, and left for a later confirmation
}

// Confirmed returns the last LSN that was confirmed to Postgres. Do not call it while Run runs.
func (f *Feedback) Confirmed() event.LSN { return max(f.confirmed, f.Stream.Confirmed) }

// Silent reports whether the server has sent nothing for longer than wal_sender_timeout, as happens while its walsender is busy decoding.
func (f *Feedback) Silent() bool { return f.silent.Load() }

const (
	// feedbackInterval is how often Feedback checks whether a status update is due. It also throttles replies to keepalives: during shutdown, the
	// server requests a new reply as soon as it gets one (walsender.c, WalSndDone).
	feedbackInterval = 100 * time.Millisecond
	heartbeatMax     = 10 * time.Second
	silenceDefault   = time.Minute
	// finalPatience is how long FinalOn waits for open transactions.
	finalPatience = 500 * time.Millisecond
	// rareInterval is the time between two confirmations under *, if nothing needs them sooner.
	rareInterval = time.Minute
)

// ErrSilent means that the server no longer responds, although the connection still appears to be open.
var ErrSilent = errors.New("the server is silent")

// Run sends standby status updates until ctx is done. It sends one when Confirmable advances, when the server requests one, and as a heartbeat
// at least three times per wal_sender_timeout. If Receive gets nothing for wal_sender_timeout although the heartbeats request a reply, Run fails
// with ErrSilent, unless the walsender is busy. Before Postgres 16, a walsender does not reply while it decodes a transaction without events,
// such as a REFRESH MATERIALIZED VIEW.
//
// While synchronous_standby_names is not empty, a tool may change it to * at any time, so Stream.Commits must clear each confirmation.
func (f *Feedback) Run(ctx context.Context) error {
	silence := cmp.Or(f.Stream.Server.SenderTimeout, silenceDefault)
	heartbeat := min(silence/3, heartbeatMax)
	// Once ctx is done, time out a blocked write, so that a server that does not read cannot delay the stop.
	defer context.AfterFunc(ctx, func() { f.Stream.setWriteDeadline(time.Now().Add(time.Second)) })()
	tick := time.NewTicker(feedbackInterval)
	defer tick.Stop()

	clearance := clearance{commits: f.Stream.Commits, cleared: make(chan event.LSN)}
	defer clearance.end()

	now := time.Now()
	lastSent, lastHeard, heard := now, now, f.Stream.frames.reads.Load()
	for {
		next := tick.C
		if f.NextTick != nil {
			next = f.NextTick()
		}
		select {
		case <-ctx.Done():
		case now = <-next:
		case lsn := <-clearance.cleared:
			clearance.end()
			if f.mayDefer() {
				f.deferred = max(f.deferred, lsn)
			} else if lsn >= f.Confirmed() {
				if err := f.send(update{lsn: lsn, confirms: true}, silence); err != nil {
					return err
				}
				lastSent = time.Now()
			}
			continue
		}
		if ctx.Err() != nil {
			return nil
		}
		n, waiting := f.Stream.frames.reads.Load(), f.Stream.frames.waiting.Load()
		if f.Stream.paced != nil {
			f.Stream.paced.reading(n != heard || waiting)
		}
		if n != heard || !waiting {
			heard, lastHeard = n, now
		}
		quiet := now.Sub(lastHeard)
		f.silent.Store(quiet > silence)
		due := heartbeat
		if quiet > silence {
			if slot := f.Stream.slot.Load(); slot == nil || !slot.Busy || now.Sub(slot.at) > silence {
				return fmt.Errorf("slot %q: nothing received for %s: %w", f.Stream.cfg.Slot, quiet.Round(time.Second), ErrSilent)
			}
			due = silence * 2 / 3 // send less often: a busy walsender reads nothing, and its receive buffer holds about 1,500 status updates
		}
		asked := f.Stream.asked.Swap(false)
		mustSpeak := f.Stream.doubted.Swap(false) || asked || now.Sub(lastSent) >= due
		u := clearance.update(ctx, turn{
			now: now, confirmable: f.Confirmable(), confirmed: f.Confirmed(), deferred: f.deferred, asked: asked, mustSpeak: mustSpeak,
		})
		isDue := asked || !f.mayDefer() // at a shutdown, the walsender asks
		if isDue && !u.confirms && f.deferred > f.Confirmed() {
			u = update{lsn: f.deferred, confirms: true}
		}
		u.reply = quiet >= heartbeat
		if u.confirms || mustSpeak {
			if err := f.send(u, silence); err != nil {
				return err
			}
			lastSent = now
		}
		f.Tick(f.Confirmed())
	}
}

// mayDefer reports whether a confirmation should wait. Under *, each may delay a COMMIT: see update.encode.
func (f *Feedback) mayDefer() bool {
	slot := f.Stream.slot.Load()
	hasRoom := slot != nil && !slot.KeepsMuch()
	return f.Stream.Commits.List() == Wildcard && f.HasStore && hasRoom && time.Since(f.confirmedAt) < rareInterval
}

// Final sends the last status update, after Run has returned. It does nothing unless
// synchronous_standby_names is empty, so FinalOn must follow.
func (f *Feedback) Final() error {
	if f.Stream.Commits.List() != EmptyList {
		return nil
	}
	return f.send(update{lsn: f.Confirmable(), confirms: true, reply: true}, time.Second)
}

// FinalOn confirms what Final has left, and asks Postgres on sql for that. Under *, an open
// transaction may keep Confirmed before Confirmable, which is no error.
func (f *Feedback) FinalOn(ctx context.Context, sql *pgx.Conn) error {
	lsn := f.Confirmable()
	if err := f.Stream.checkSameServer(ctx, sql); err != nil {
		return err
	}
	for began := time.Now(); ; wait.For(ctx, finalPatience/20) {
		safe, err := f.Stream.Commits.confirmable(ctx, sql, lsn)
		safe = max(safe, f.deferred)
		if safe > f.Confirmed() {
			err = f.send(update{lsn: safe, confirms: true, reply: true}, time.Second)
		}
		if err != nil || safe == lsn || time.Since(began) >= finalPatience {
			return err
		}
	}
}

func (f *Feedback) send(u update, timeout time.Duration) error {
	err := f.Stream.send(u, timeout)
	if err == nil && u.confirms {
		f.confirmed = u.lsn
		f.confirmedAt = time.Now()
	}
	return err
}
