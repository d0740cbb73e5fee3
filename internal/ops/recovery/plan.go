package recovery

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/walferry/walferry/checkpoint"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/impl/source/wal"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/ops"
	"github.com/walferry/walferry/internal/proof/table"
	"github.com/walferry/walferry/replication"
)

// plan uses the checkpoint and the slot to determine which outbox rows may be missing from Kafka. It fails if there is nothing to
// recover, or if it cannot be sure of finding all such rows.
func (r *recovery) plan(ctx context.Context) error {
	current, values, err := r.ReadCheckpoints(ctx)
	if err != nil {
		return err
	}
	key := r.CheckpointKey()
	r.DB = r.Remember(values)
	r.value, r.streak, r.gap = values[key], delivery.Resume(r.DB, values, r.server), true
	if r.backfill {
		r.streak.Forget(0)
		return r.planBackfill(current)
	}
	if current == nil {
		return hint.Errorf("if the slot exists, run `walferry run --adopt-slot` once, and `walferry repair` for older rows. If not, `walferry init --backfill` publishes all rows",
			"%s has no checkpoint %s: it is not known what was published", r.Store.Place(), key)
	}
	c := current // the checkpoint to recover from
	if r.From != "" {
		if c, err = ops.SavedCheckpoint(values, key, r.From); err != nil {
			return err
		}
	}
	r.Memory().Align(c, r.publication)
	r.Memory().Align(current, r.publication)
	if r.bound, err = r.boundOf(c, checkpoint.Index(values, key)); err != nil {
		return err
	}
	r.unpublished = c.Membership.Changed(r.server.Membership) != ""
	r.bound.from = r.byCommit(r.bound.from)
	switch {
	case r.lost:
	case r.slot == nil:
		r.reason = fmt.Sprintf("slot %q does not exist, and its checkpoint is at %s", r.Database.Slot, c.Pos)
	default:
		return r.planWithSlot(c, current)
	}
	return nil
}

// byCommit returns the time from which topics have the records of what was committed since. If a column gives records their time, that is any time.
func (r *recovery) byCommit(since time.Time) time.Time {
	if r.OwnTimes() {
		return time.Time{}
	}
	return since
}

// planWithSlot plans a recovery that keeps the existing, intact slot. It fails if there is nothing to recover: the slot matches the
// current checkpoint, and Options.From names no saved one.
func (r *recovery) planWithSlot(c, current *checkpoint.Checkpoint) error {
	resume, err := current.Resume(r.server)
	gap, ok := errors.AsType[*replication.GapError](err)
	switch {
	case ok:
		r.reason = gap.Error()
	case r.From != "":
		r.reason = fmt.Sprintf("events after %s may not have been published, says checkpoint %s", c.Pos, r.From)
	default:
		return hint.Errorf("start `walferry run`. To recover an accepted gap: `walferry checkpoint list` shows the checkpoint before it, gap-…, for `walferry recover --from NAME`",
			"slot %q is intact and agrees with its checkpoint: there is nothing to recover", r.Database.Slot)
	}
	r.kept, r.gap, r.unmoved = &resume, ok, r.server.Start <= c.Pos
	return nil
}

// checkKeptSlot fails if the slot that would be kept cannot be read.
func (r *recovery) checkKeptSlot(ctx context.Context) error {
	if r.kept == nil {
		return nil
	}
	err := wal.CheckSlotAge(ctx, r.DB, false)
	if errors.Is(err, wal.ErrUnchecked) {
		r.Say("warning: " + err.Error())
		return nil
	}
	return err
}

// boundOf selects the outbox rows that may still have been unpublished at checkpoint c. It fails if c does not match this server's WAL history.
func (r *recovery) boundOf(c *checkpoint.Checkpoint, entries []checkpoint.Entry) (bound, error) {
	if r.From != "" && c.OfCluster(r.Database.Slot, r.server.SystemID) != nil {
		return bound{why: "every row is a candidate, because the checkpoint is of the cluster that this one has replaced"}, nil
	}
	shared, err := c.CommonHistory(r.server)
	if gap, ok := errors.AsType[*replication.GapError](err); ok && !gap.OtherServer {
		next := "the checkpoint does not belong to this server: `walferry init --backfill --accept-gap` publishes every row that no topic has"
		if r.slot != nil && !r.lost {
			next = "run `walferry run --accept-gap`: the slot still has everything after its own position, so nothing is lost"
		}
		return bound{}, hint.Errorf(next, "slot %q: %s", r.Database.Slot, gap.Reason)
	}
	if err != nil {
		return bound{}, err
	}
	r.entries = ofHistory(entries, r.server)
	return newBound(c, shared, r.server, r.entries), nil
}

// ErrSlotExists is in each result of SlotExists.
var ErrSlotExists = errors.New("the slot exists")

// SlotExists returns the error that rejects `walferry init --backfill` because the replication slot already exists.
func SlotExists(name string) error {
	return &hint.Error{
		Reason: fmt.Sprintf("slot %q exists already: what it does not send was decided when it was made", name),
		Hint:   "`walferry recover` if it is lost; else `walferry repair` publishes rows that are older than it",
		Err:    ErrSlotExists,
	}
}

// planBackfill checks that the slot and the checkpoint allow a backfill, and selects all outbox rows for comparison with the topics.
func (r *recovery) planBackfill(current *checkpoint.Checkpoint) error {
	var moved error
	if current != nil {
		moved = current.OfCluster(r.Database.Slot, r.server.SystemID)
	}
	switch {
	case moved != nil && !r.AcceptGap:
		return moved
	case r.slot != nil && moved == nil && !r.restart:
		return SlotExists(r.Database.Slot)
	case r.slot != nil && !r.lost: // keep the slot: pg_upgrade copied it, or it was created before the rows were written
		r.kept = &checkpoint.Resume{From: replication.Progress{Flushed: r.slot.ConfirmedFlush}}
	case current != nil && !r.AcceptGap:
		return &replication.GapError{Slot: r.Database.Slot, Reason: "there is a checkpoint, but the slot does not exist any more"}
	}
	r.bound = bound{why: "every row is a candidate"}
	return nil
}

// fence fences all other writers of the checkpoint. This also aborts a transaction that an exactly-once bridge has left open.
func (r *recovery) fence(ctx context.Context) error {
	if r.DryRun {
		return nil
	}
	var err error
	if r.store, err = r.Store.Acquire(ctx, r.server.SystemID); err != nil {
		return err
	}
	if !bytes.Equal(r.store.Values()[r.CheckpointKey()], r.value) {
		return hint.Errorf("stop the other walferry and try again", "another walferry has written a checkpoint of slot %q meanwhile", r.Database.Slot)
	}
	return nil
}

// openSnapshot creates a temporary slot and opens its exported snapshot. In a dry run, or if the existing slot is kept, it opens an
// ordinary snapshot.
func (r *recovery) openSnapshot(ctx context.Context) error {
	if r.kept == nil && !r.DryRun {
		r.Say("creating a slot, which waits for all transactions that are open now")
		if err := r.creator.Create(ctx); err != nil {
			return err
		}
		r.server.Start = r.creator.Start
		r.notef("a new slot starts at %s, and sends everything after that", r.creator.Start)
	}
	cfg, err := r.ConnConfig()
	if err != nil {
		return err
	}
	if r.snapshot, err = table.Open(ctx, cfg, r.creator.Snapshot); err != nil {
		return err
	}
	if _, next, ok := table.SnapshotLimits(r.snapshot.XIDs); !ok || r.bound.since > next {
		r.bound = bound{why: fmt.Sprintf("every row is a candidate, because the checkpoint has transaction %d, which this server has not reached", r.bound.since)}
		r.note(r.bound.describe(r.Broker))
		r.streak.Forget(0)
	}
	return nil
}

// The stage names passed to Options.Progress. Each is printed after a count, as in "120 rows read".
const (
	stageCandidates = "rows read"
	stageTopics     = "records read"
	stageSending    = "rows published"
)

// queries returns the queries for the rows that may not have been published.
func (r *recovery) queries() []table.Query {
	queries := r.Queries()
	for i := range queries {
		queries[i].Since, queries[i].Of, queries[i].Where = r.bound.since, r.transaction, r.Where
	}
	return queries
}

// count counts the outbox rows that may not have been published, and tells the user in which order they would be sent.
func (r *recovery) count(ctx context.Context) error {
	for _, q := range r.queries() {
		n, err := r.snapshot.Count(ctx, q)
		if err != nil {
			return err
		}
		r.report.Candidates += n
		r.notef("checked %d row{|s} of %s.%s, ordered %s", n, q.Table.Schema, q.Table.Name, r.snapshot.Order(q))
	}
	if r.Bounded && r.bound.since == 0 && r.report.Candidates > 0 {
		return ErrUnbounded
	}
	return nil
}
