package recovery

import (
	"context"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/health/guard"
	"github.com/walferry/walferry/internal/lib/plural"
)

// Duplicates says which delivered rows a recovery may publish again.
const Duplicates = "duplicates are possible: old rows that look new after an update or a wraparound, and delivered events that their topic no longer has"

// RareDuplicates is enough of a warning if Forecast.Exact is true. Even then, an update can make a delivered row look new.
const RareDuplicates = "duplicates are possible, and their rows may have been changed or erased since"

// announce tells the user what will be published, what cannot be recovered, and what a new slot has to wait for.
func (r *recovery) announce(ctx context.Context, d *deployment, p plan, losses Losses) error {
	if p.reason != "" && !r.Announced {
		r.Say(p.reason)
	}
	caveatf := r.notef
	if r.isFirst(p) { // walferry has neither published nor missed an event yet
		caveatf = r.detailf
	}
	which := "the rows of the outbox tables that the slot has not sent"
	if p.bound.selectsAll() {
		which = "all rows of the outbox tables"
	}
	if r.Where != "" {
		which = "the rows of the outbox tables that meet the condition"
	}
	switch _, readable := r.Broker.(broker.Readable); {
	case readable:
		r.detailf("selected %s, except those that a topic already has", which)
	case p.bound.selectsAll():
		caveatf("selected %s. What was published cannot be read back, so delivered rows are sent again", which)
	default:
		caveatf("selected %s. What was published cannot be read back, so the rows of the last seconds before the checkpoint are sent again", which)
	}
	if !r.Announced {
		for _, line := range losses.Caveats(r.Database) {
			caveatf("%s", line)
		}
	}
	if p.keepsSlot() {
		r.note("keeps the slot, which is at " + d.slot.ConfirmedFlush.String() + ". To keep the order, some rows that it still has may be sent twice")
	}
	r.detailf("%s", p.bound.describe(r.Broker))
	if !r.Announced {
		caveatf(Duplicates)
	}
	if p.keepsSlot() {
		return nil
	}
	return r.nameOpenTransactions(ctx, d.pg.conn)
}

// warnOfRepeats says how many rows a backfill is about to publish although a bridge may have sent them. A backfill
// relies on no earlier proof, so each row without a record counts. A repair has its own question.
func (r *recovery) warnOfRepeats(p plan, missing int64) {
	overCheckpoint := r.backfill && !r.restart && p.stored != nil
	if overCheckpoint && missing > 0 {
		r.tell("warning: %d row{|s} will be published, and may {be a repeat|all be repeats}, because there is a checkpoint already. "+
			"An inbox may have forgotten old events (docs/guides/moving.md)", missing)
	}
}

// isFirst reports whether this is the backfill that sets a deployment up.
func (r *recovery) isFirst(p plan) bool { return r.backfill && !r.restart && p.stored == nil }

// nameOpenTransactions names the old transactions that a new slot has to wait for. Postgres may hide the age of a
// transaction from the role, so only transactions that are still open a second later are named.
func (r *recovery) nameOpenTransactions(ctx context.Context, conn *pgx.Conn) error {
	const named = 5
	before, err := guard.OpenTransactions(ctx, conn, named)
	before = slices.DeleteFunc(before, func(t guard.Transaction) bool { return !t.MayBeOld() })
	if len(before) == 0 {
		return err
	}
	select {
	case <-ctx.Done():
	case <-time.After(time.Second):
	}
	open, err := guard.OpenTransactions(ctx, conn, named)
	for _, t := range open {
		if slices.ContainsFunc(before, func(b guard.Transaction) bool { return b.XID == t.XID }) {
			r.tell("a new slot has to wait for %s. To continue, %s", &t, t.Cure())
		}
	}
	return err
}

func (r *recovery) tell(format string, args ...any) { r.Say(plural.Sprintf(format, args...)) }

func (r *recovery) notef(format string, args ...any) { r.note(plural.Sprintf(format, args...)) }

func (r *recovery) note(line string) {
	if r.Note == nil {
		r.Say(line)
		return
	}
	r.Note(line)
}

func (r *recovery) detailf(format string, args ...any) {
	if r.NoteDetail == nil {
		r.notef(format, args...)
		return
	}
	r.NoteDetail(plural.Sprintf(format, args...))
}

// The stage names passed to Options.Progress. Each is printed after a count, as in "120 rows read".
const (
	stageCandidates = "rows read"
	stageTopics     = "records read"
	stageSending    = "rows published"
)

func (r *recovery) progress(stage string, done, total int64) {
	if r.Progress != nil {
		r.Progress(stage, done, total)
	}
}
