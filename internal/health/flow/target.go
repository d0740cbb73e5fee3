package flow

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/lib/wait"
	"github.com/walferry/walferry/replication"
)

// Target is the slot that is watched.
type Target struct {
	Deployment
	Slot string
	// Retention is the slot that keeps WAL for replays, or "". Publication is needed only to keep the slots from idling out.
	Retention, Publication string
	Connect                func(context.Context) (*pgx.Conn, error)
	// Checkpoint reads the slot's checkpoint. It returns nil if there is none.
	Checkpoint func(context.Context) (*checkpoint.Checkpoint, error)
	// Rows, if not nil, looks at the polled tables. There is no slot then.
	Rows     func(context.Context, *pgx.Conn) (*Rows, error)
	Patience time.Duration
}

// checkpoint returns the checkpoint, or nil if there is none to be had.
func (t Target) checkpoint(ctx context.Context) *checkpoint.Checkpoint {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	c, err := t.Checkpoint(ctx)
	if err != nil {
		return nil
	}
	return c
}

// AcceptCheckpoint lets the checkpoint stand in for a confirmation, which may come much later under the wildcard.
func (t Target) AcceptCheckpoint(ctx context.Context, slot *replication.Slot) {
	if slot.Standbys != replication.Wildcard {
		return
	}
	if c := t.checkpoint(ctx); c != nil {
		slot.Accept(c.Pos)
	}
}

// lookAgainEvery is the time between two looks of a command.
const lookAgainEvery = 250 * time.Millisecond

// Observe completes the look of a command at a slot with WAL that waits, which may take LookFor. The age of the checkpoint stands in for earlier
// samples: a healthy holder has written one lately, or writes one as soon as there is new WAL.
func (t Target) Observe(ctx context.Context, conn *pgx.Conn, slot *replication.Slot, l *Look) {
	if first := (Sample{Slot: *slot}); !first.waits() {
		l.Moves = slot.Active
		return
	}
	if slot.Active {
		t.observeHeld(ctx, conn, slot, l)
	} else {
		t.observeFree(ctx, conn, slot, l)
	}
}

func (t Target) observeHeld(ctx context.Context, conn *pgx.Conn, slot *replication.Slot, l *Look) {
	c := t.checkpoint(ctx)
	if c != nil && time.Since(c.Time) < t.Patience {
		l.Moves = true
		return
	}
	samples, ok := t.sampleWhileStill(ctx, conn, slot, l)
	if !ok || c == nil {
		return
	}
	last := &samples[len(samples)-1]
	if last.Slot.ServerLSN%walPage == 0 && slot.ConfirmedLag() < walPage { // the WAL may end inside of a record
		return
	}
	if again := t.checkpoint(ctx); again != nil && again.Progress() != c.Progress() {
		l.Moves = true
		return
	}
	if last.Slot.Busy {
		yes, err := works(ctx, conn, last.Slot.ActivePID)
		last.Works = yes || err != nil
	}
	samples[0].At = c.Time
	l.Still = time.Since(c.Time)
	l.Watch = &Watch{Samples: samples, Patience: t.Patience}
}

// observeFree finds a slot still only if a bridge has read it before, and its checkpoint is old.
func (t Target) observeFree(ctx context.Context, conn *pgx.Conn, slot *replication.Slot, l *Look) {
	const (
		restart      = 20 * time.Second // on top of Patience
		storeTimeout = 2 * time.Second
	)
	asking, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	c := t.checkpoint(asking)
	if c == nil || time.Since(c.Time) < t.Patience+restart {
		return
	}
	if read, err := slot.WasRead(ctx, conn); err != nil || !read {
		return
	}
	// The checkpoint of an idle bridge is old too, and it may be between two sessions.
	if _, ok := t.sampleWhileStill(ctx, conn, slot, l); ok {
		l.Still = time.Since(c.Time)
	}
}

// sampleWhileStill reads a slot for LookFor. If it moves, is taken or cannot be read, that is noted in l, and ok is false.
func (t Target) sampleWhileStill(ctx context.Context, conn *pgx.Conn, slot *replication.Slot, l *Look) (samples []Sample, ok bool) {
	samples = []Sample{{Slot: *slot}}
	for began := time.Now(); time.Since(began) < LookFor; {
		wait.For(ctx, lookAgainEvery)
		now, err := replication.ReadSlot(ctx, conn, t.Slot)
		if err != nil {
			l.Problem = "the slot cannot be read: " + err.Error()
			return nil, false
		}
		now.Accept(slot.Position()) // the caller reads the checkpoint again
		taken := now.Active && !slot.Active
		if taken || now.ConfirmedFlush != slot.ConfirmedFlush {
			l.Moves = true
			return nil, false
		}
		samples = append(samples, Sample{At: time.Now(), Slot: *now})
	}
	return samples, true
}
