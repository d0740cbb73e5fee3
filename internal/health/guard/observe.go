package guard

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/replication"
)

// observeFor is how long Observe waits for a slot to move.
const observeFor = 5 * time.Second

// Observe judges an active slot for a command, which cannot watch for long. The age of the checkpoint stands in for earlier samples: a healthy
// holder has written one lately, or writes one as soon as there is new WAL.
func (t Target) Observe(ctx context.Context, conn *pgx.Conn, slot *replication.Slot) Judgement {
	first := Sample{Slot: *slot}
	if !first.waits() {
		return Judgement{Verdict: Flowing}
	}
	c := t.checkpoint(ctx)
	if c != nil && time.Since(c.Time) < t.Patience {
		return Judgement{Verdict: Flowing}
	}
	samples := []Sample{first}
	for began := time.Now(); time.Since(began) < observeFor; {
		select {
		case <-ctx.Done():
		case <-time.After(250 * time.Millisecond):
		}
		now, err := replication.ReadSlot(ctx, conn, t.Slot)
		if err != nil {
			return unknown("the slot cannot be read: " + err.Error()).Progress
		}
		if now.ConfirmedFlush != slot.ConfirmedFlush {
			return Judgement{Verdict: Flowing}
		}
		samples = append(samples, Sample{At: time.Now(), Slot: *now})
	}
	if c == nil || samples[len(samples)-1].Slot.ServerLSN%walPage == 0 && slot.ConfirmedLag() < walPage { // the WAL may end inside of a record
		return unknown("WAL waits, and none was confirmed within " + observeFor.String()).Progress
	}
	if again := t.checkpoint(ctx); again != nil && again.Progress() != c.Progress() {
		return Judgement{Verdict: Flowing}
	}
	if last := &samples[len(samples)-1]; last.Slot.Busy {
		yes, err := works(ctx, conn, last.Slot.ActivePID)
		last.Works = yes || err != nil
	}
	samples[0].At = c.Time
	return progress(samples, t.Patience)
}

// Unread judges a slot that nobody reads, for a command. It is stalled only if a bridge has read it before, WAL waits, and the checkpoint is old.
func (t Target) Unread(ctx context.Context, conn *pgx.Conn, slot *replication.Slot) Judgement {
	const (
		restart      = 20 * time.Second // on top of Patience
		storeTimeout = 2 * time.Second
	)
	nobody := Judgement{Verdict: Unknown, Reason: "no walferry reads the slot now", Cure: "`walferry run`"}
	if first := (Sample{Slot: *slot}); !first.waits() {
		return nobody
	}
	asking, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	c := t.checkpoint(asking)
	if c == nil || time.Since(c.Time) < t.Patience+restart {
		return nobody
	}
	if read, err := slot.WasRead(ctx, conn); err != nil || !read {
		return nobody
	}
	for began := time.Now(); time.Since(began) < observeFor; { // the checkpoint of an idle bridge is old too, and it may be between two sessions
		select {
		case <-ctx.Done():
		case <-time.After(250 * time.Millisecond):
		}
		if now, err := replication.ReadSlot(ctx, conn, t.Slot); err != nil || now.Active || now.ConfirmedFlush != slot.ConfirmedFlush {
			return unknown("no walferry read the slot a moment ago").Progress
		}
	}
	age := time.Since(c.Time)
	return Judgement{
		Verdict: Stalled, Side: Bridge, Seconds: age.Seconds(), Cure: nobody.Cure, Cause: "no walferry reads the slot",
		Reason: size(slot.ConfirmedLag()) + " of WAL wait, no walferry reads the slot, and its checkpoint is " + rough(age.Seconds()) + " old",
	}
}
