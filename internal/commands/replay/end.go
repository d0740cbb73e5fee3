package replay

import (
	"cmp"
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/publish"
	"github.com/walferry/walferry/internal/publish/halt"
	"github.com/walferry/walferry/replication"
)

// A replay with a pause ends where the bridge will continue. That is its checkpoint, which may be
// inside a transaction.
//
// A leader that was killed has published more, and the next one sends that again, after the replay.
// But a destination may drop such repeats, which would leave a replayed event last. There the replay
// overshoots: it also sends what had committed when the pause began. It does not if the bridge has
// halted, or if a person's pause holds the waiting events back. An event that cannot be published
// ends the overshoot, because only the bridge may decide about it.

// pausedEnd is where a replay with a pause ends. It is zero for any other replay.
type pausedEnd struct {
	// unsent is the first place that the checkpoint does not cover.
	unsent event.Position
	// overshoot is the latest commit time that is replayed after unsent, or zero.
	overshoot time.Time
	// isPassed is true once all events before unsent are acknowledged, and the overshoot has begun.
	isPassed bool
}

// isUnsent reports whether the checkpoint lacks the event at a position.
func (e *pausedEnd) isUnsent(at event.Position) bool {
	first := e.unsent
	return first.InWAL() && (at.CommitLSN > first.CommitLSN || at.CommitLSN == first.CommitLSN && at.Index >= first.Index)
}

// takeEnd sets the end of the range, once the pause holds.
func (r *run) takeEnd(ctx context.Context, conn *pgx.Conn) (err error) {
	if r.positions, err = read(ctx, r.DB); err != nil {
		return err
	}
	slot, err := replication.ReadSlot(ctx, conn, r.DB.Database.RetentionSlot())
	if err != nil {
		return err
	}

	stopped := r.pausing.stopped
	found := r.server()
	found.WALEnd = slot.SnapshotLSN
	left, err := stopped.CommonHistory(found)
	if err != nil {
		return err
	}
	r.span.To = min(stopped.Pos, left)
	r.end.unsent = event.Position{CommitLSN: r.span.To}
	if stopped.OpenCommit != 0 && stopped.OpenCommit < left {
		r.span.To = stopped.OpenCommit + 1
		r.end.unsent = event.Position{CommitLSN: stopped.OpenCommit, Index: stopped.OpenIndex}
	}

	notes, _ := halt.Parse(r.positions.values, r.positions.key, stopped.SystemID, stopped.Progress())
	if held := r.pausing.held; r.DB.Broker.Traits().DropsRepeats && notes.Note == nil && r.pausing.owns(held) {
		r.span.To = max(r.span.To, slot.ServerLSN)
		r.end.overshoot = held.Since.Add(effectTimeout + skew)
	}
	return nil
}

// endsAt reports whether the replay leaves an event, and all later ones, to the bridge.
func (r *run) endsAt(ctx context.Context, ev *decode.Event) (bool, error) {
	switch {
	case !r.end.isUnsent(ev.Position):
		return false, nil
	case ev.Committed.After(r.end.overshoot):
		return true, nil
	case r.end.isPassed:
		return false, nil
	}

	err := r.out.Finish(ctx)
	r.end.isPassed = err == nil
	return false, err
}

// excuseOvershoot returns err, unless the destination has only refused an event of the overshoot.
func (r *run) excuseOvershoot(ctx context.Context, err error) error {
	if err == nil || !r.end.isPassed {
		return err
	}
	if cause := cmp.Or(context.Cause(ctx), err); publish.KindOf(&r.DB, cause) != "" {
		r.Note("the destination has refused an event that walferry has not published yet, so that event and the later ones are left to walferry")
		return nil
	}
	return err
}
