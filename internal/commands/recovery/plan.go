package recovery

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/commands"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/wait"
	"github.com/walferry/walferry/internal/table"
	"github.com/walferry/walferry/internal/wal"
	"github.com/walferry/walferry/replication"
)

// plan says which rows are candidates, and whether the slot is kept. The plan
// of Skip has only a bound and a transaction.
type plan struct {
	// bound selects the candidates, and the records that they are compared
	// with.
	bound bound

	// transaction, if not nil, limits the candidates to the rows of the
	// transaction that Skip passes.
	transaction *table.Transaction

	// reason tells the user why a recovery is needed. A backfill has a reason
	// only if the slot is lost.
	reason string

	// stored is the value of the current checkpoint in the store, or nil if
	// there is no checkpoint.
	stored []byte

	// from is the checkpoint before the gap, or nil if there is no checkpoint.
	from *checkpoint.Checkpoint

	// history has the past checkpoints of this server's cluster and timelines,
	// oldest first. It is nil in a backfill.
	history []checkpoint.Entry

	// streak continues the stored streak. writeCheckpoint adds the recovered
	// rows to it, and stores it.
	streak *delivery.Streak

	// kept is where streaming resumes on the existing slot. It is nil if a new
	// slot is created.
	kept *checkpoint.Resume

	// gap says that no slot continues the current checkpoint. It is false if a
	// bridge has already accepted the gap that Options.From names.
	gap bool

	// slotUnmoved says that the slot is kept, and still has all WAL since the
	// checkpoint that is recovered from.
	slotUnmoved bool

	// publicationChanged says that the publication may have left out rows.
	// Otherwise the rows that a kept slot lacks are all from before its
	// position. After such a change, they may also be between or after its
	// events.
	publicationChanged bool

	// slotHasTheRest says that the slot is kept, and sends each transaction
	// that the snapshot does not see. The recovery accounts for the others, so
	// the streak has no break.
	slotHasTheRest bool

	// move is nil unless `walferry init` backfills over the checkpoint of
	// another cluster.
	move *move

	// slotStart is the start of the new slot, once that exists. It is 0 if the
	// slot is kept.
	slotStart event.LSN
}

func (p plan) keepsSlot() bool { return p.kept != nil }

// planner decides which rows are candidates, and whether the slot is kept.
type planner struct{ *request }

// plan compares the checkpoint with the deployment. It fails if there is
// nothing to recover, or if it cannot be sure of finding all rows that may be
// missing.
func (pl planner) plan(d *deployment) (_ plan, err error) {
	current := d.checkpoint
	values := d.values
	key := pl.DB.CheckpointKey()
	pl.DB = pl.DB.Remember(values)
	p := plan{stored: values[key], from: current, streak: delivery.Resume(pl.DB, values, d.state), gap: true}
	if d.lost != nil {
		p.reason = d.lost.Error()
	}
	if pl.backfill {
		p.streak.Forget(0)
		p.bound = bound{why: "every row is a candidate"}
		if isMove := current != nil && current.SystemID != d.state.SystemID && !pl.restart; isMove {
			p.move = &move{request: pl.request, former: current, values: values}
		}
		p.kept, err = pl.slotForBackfill(d, current)
		return p, err
	}

	if current == nil {
		return plan{}, hint.Errorf("if the slot exists, `walferry repair` writes a checkpoint, and publishes the older rows or leaves them out. "+
			"If not, `walferry init --backfill` publishes all rows",
			"%s has no checkpoint %s: it is not known what was published", pl.DB.Store.Place(), key)
	}
	from := current
	if pl.From != "" {
		if from, err = commands.SavedCheckpoint(values, key, pl.From); err != nil {
			return plan{}, err
		}
	}
	p.from = from
	pl.DB.Memory().Align(from, d.publication)
	pl.DB.Memory().Align(current, d.publication)
	p.history = ofHistory(checkpoint.Index(values, key), d.state)
	if p.bound, err = pl.boundOf(d, from, p.history); err != nil {
		return plan{}, err
	}
	p.bound.from = pl.byCommit(p.bound.from)
	p.publicationChanged = from.Membership.Changed(d.state.Membership) != ""
	if d.slotIsIntact() {
		return pl.keepSlot(p, d.state, from, current)
	}
	if d.lost == nil {
		p.reason = fmt.Sprintf("slot %q does not exist, and its checkpoint is at %s", pl.DB.Database.Slot, from.Pos)
	}
	return p, nil
}

// keepSlot completes a plan for an intact slot. It fails if there is nothing to
// recover: the slot matches the current checkpoint, and Options.From names no
// saved checkpoint.
func (pl planner) keepSlot(p plan, server checkpoint.ServerState, from, current *checkpoint.Checkpoint) (plan, error) {
	resume, err := current.Resume(server)
	gap, hasGap := errors.AsType[*replication.GapError](err)
	switch {
	case hasGap:
		p.reason = gap.Error()
	case pl.From != "":
		p.reason = fmt.Sprintf("events after %s may not have been published, says checkpoint %s", from.Pos, pl.From)
	default:
		return plan{}, &hint.Error{
			Reason: fmt.Sprintf("slot %q is intact and agrees with its checkpoint: there is nothing to recover", pl.DB.Database.Slot),
			Hint:   "start `walferry run`. To recover an accepted gap: `walferry checkpoint list` shows the checkpoint before it, gap-…, for `walferry recover --from NAME`",
			Err:    errNothingToRecover,
		}
	}
	p.kept = &resume
	p.gap = hasGap
	p.slotUnmoved = server.Start <= from.Pos
	return p, nil
}

// checkKeptSlot fails if the slot that would be kept cannot be read.
func (pl planner) checkKeptSlot(ctx context.Context, p plan) error {
	if !p.keepsSlot() {
		return nil
	}
	err := wal.CheckSlotAge(ctx, pl.DB, false)
	if errors.Is(err, wal.ErrUnchecked) {
		pl.Say("warning: " + err.Error())
		return nil
	}
	return err
}

// boundOf selects the outbox rows that may still have been unpublished at
// checkpoint c. It fails if c does not match this server's WAL history.
func (pl planner) boundOf(d *deployment, c *checkpoint.Checkpoint, history []checkpoint.Entry) (bound, error) {
	if pl.From != "" && c.OfCluster(pl.DB.Database.Slot, d.state.SystemID) != nil {
		return bound{why: "every row is a candidate, because the checkpoint is of the cluster that this one has replaced"}, nil
	}
	shared, err := c.CommonHistory(d.state)
	if gap, ok := errors.AsType[*replication.GapError](err); ok && !gap.OtherServer {
		next := "the checkpoint does not belong to this server: `walferry init --backfill --accept-gap` publishes every row that no topic has"
		if d.slotIsIntact() {
			next = "run `walferry run --accept-gap`: the slot still has everything after its own position, so nothing is lost"
		}
		return bound{}, hint.Errorf(next, "slot %q: %s", pl.DB.Database.Slot, gap.Reason)
	}
	if err != nil {
		return bound{}, err
	}
	return newBound(c, shared, d.state, history), nil
}

// widenIfAhead makes every row a candidate if the bound is a transaction that
// the server has not reached. The stored transaction IDs are then not those of
// this server, so the streak proves nothing either.
func (pl planner) widenIfAhead(p plan, snapshot *table.Snapshot) plan {
	if _, next, ok := table.SnapshotLimits(snapshot.XIDs); ok && p.bound.since <= next {
		return p
	}
	p.bound = bound{why: fmt.Sprintf("every row is a candidate, because the checkpoint has transaction %d, which this server has not reached", p.bound.since)}
	pl.note(p.bound.describe(pl.DB.Broker))
	p.streak.Forget(0)
	return p
}

// ErrSlotExists is in each result of SlotExists.
var ErrSlotExists = errors.New("the slot exists")

// SlotExists returns the error that rejects `walferry init --backfill` because
// the replication slot already exists.
func SlotExists(name string) error {
	return &hint.Error{
		Reason: fmt.Sprintf("slot %q exists already: what it does not send was decided when it was made", name),
		Hint:   "`walferry repair` publishes rows that are older than the slot, and replaces a lost slot",
		Err:    ErrSlotExists,
	}
}

// slotForBackfill returns plan.kept for a backfill. It fails unless the slot
// and the current checkpoint, which may be nil, allow a backfill.
func (pl planner) slotForBackfill(d *deployment, current *checkpoint.Checkpoint) (*checkpoint.Resume, error) {
	var otherCluster error
	if current != nil {
		otherCluster = current.OfCluster(pl.DB.Database.Slot, d.state.SystemID)
	}
	switch {
	case otherCluster != nil && !pl.DB.AcceptGap:
		return nil, otherCluster
	case d.slot != nil && otherCluster == nil && !pl.restart:
		return nil, SlotExists(pl.DB.Database.Slot)
	case d.slotIsIntact():
		// pg_upgrade has copied the slot, or it was created before the rows
		// were written.
		return &checkpoint.Resume{From: replication.Progress{Flushed: d.slot.ConfirmedFlush}}, nil
	case current != nil && !pl.DB.AcceptGap:
		return nil, &replication.GapError{Slot: pl.DB.Database.Slot, Reason: "there is a checkpoint, but the slot does not exist any more"}
	}
	return nil, nil
}

const (
	// olderTimeout limits awaitOlderTransactions. Events wait meanwhile, and
	// without its result only pruning does.
	olderTimeout = 10 * time.Second
	olderEvery   = 50 * time.Millisecond
)

// awaitOlderTransactions returns plan.slotHasTheRest for a snapshot that is
// taken afterwards. A transaction that seems open may have committed before the
// slot's position, and wait for a synchronous standby. So all open ones must
// end.
func (pl planner) awaitOlderTransactions(ctx context.Context, conn *pgx.Conn, p plan) (ended bool, _ error) {
	fromCurrent := !pl.backfill && pl.From == ""
	slotIsOnlyAhead := fromCurrent && p.keepsSlot() && !p.publicationChanged
	if !slotIsOnlyAhead || pl.DryRun {
		return false, nil
	}
	var next string
	if err := conn.QueryRow(ctx, `/* walferry:next */ select pg_current_xact_id()::text`).Scan(&next); err != nil {
		return false, fmt.Errorf("read the next transaction ID: %w", err)
	}
	pl.detailf("waits up to %s for the transactions that are open now", olderTimeout)
	for began := time.Now(); time.Since(began) < olderTimeout; wait.For(ctx, olderEvery) {
		err := conn.QueryRow(ctx, `/* walferry:older */ select pg_snapshot_xmin(pg_current_snapshot()) > $1::xid8`, next).Scan(&ended)
		if err != nil {
			return false, fmt.Errorf("look for open transactions: %w", err)
		}
		if ended {
			return true, nil
		}
	}
	pl.note("warning: a transaction is still open. Once it has ended, `walferry repair` checks its rows, and lets older rows be pruned")
	return false, nil
}

// checkFormer fails if a table that was removed from the configuration has rows
// in the gap. The new checkpoint would claim that they are published.
func (pl planner) checkFormer(ctx context.Context, pg *primary, p plan, snapshot *table.Snapshot) error {
	_, former, err := database.CheckSources(ctx, pl.DB, pg.conn, pg.server.SystemID)
	if err != nil {
		return err
	}
	if p.slotUnmoved || pl.drained { // a bridge will get these rows from the slot, or has got them
		return nil
	}
	for _, t := range former {
		schema, name, _ := strings.Cut(t.Name, ".")
		n, err := snapshot.Count(ctx, table.Query{Table: decode.Table{Schema: schema, Name: name}, Since: p.bound.since})
		if err != nil {
			return err
		}
		if n > 0 {
			return hint.Errorf("to publish them, add it to outbox. To give them up, add it to ignore.tables (docs/guides/migrations.md)",
				"%s, but %d of its rows may not have been published", t, n)
		}
	}
	return nil
}
