package replay

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/publish/halt"
	"github.com/walferry/walferry/replication"
)

// takeEnd moves the end of the range to where the paused bridge will continue.
//
// That is its checkpoint, which may be inside a transaction. A leader that was killed has published
// more, and the next one sends that again, after the replay. But a destination may drop such repeats,
// which would leave a replayed event last. There the replay goes on to the end of the WAL, unless the
// bridge is known to have halted, or somebody else holds the waiting events back.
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
	r.unsent = event.Position{CommitLSN: r.span.To}
	if stopped.OpenCommit != 0 && stopped.OpenCommit < left {
		r.span.To = stopped.OpenCommit + 1
		r.unsent = event.Position{CommitLSN: stopped.OpenCommit, Index: stopped.OpenIndex}
	}

	notes, _ := halt.Parse(r.positions.values, r.positions.key, stopped.SystemID, stopped.Progress())
	r.overshoots = r.DB.Broker.Traits().DropsRepeats && notes.Note == nil && r.pausing.owns(r.pausing.held)
	if r.overshoots {
		r.span.To = max(r.span.To, slot.ServerLSN)
	}
	return nil
}

// isUnsent reports whether the checkpoint of a paused bridge lacks the event at a position.
func (r *run) isUnsent(at event.Position) bool {
	first := r.unsent
	return first.InWAL() && (at.CommitLSN > first.CommitLSN || at.CommitLSN == first.CommitLSN && at.Index >= first.Index)
}

// endsAt reports whether the replay leaves the event at a position, and all later ones, to the bridge.
func (r *run) endsAt(at event.Position) bool { return !r.overshoots && r.isUnsent(at) }
