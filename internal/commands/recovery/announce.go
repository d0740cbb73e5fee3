package recovery

import (
	"context"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/health/flow"
)

// Duplicates says which delivered rows a recovery may publish again.
const Duplicates = "duplicates are possible: old rows that look new after an update or a wraparound, and delivered events that their topic no longer has"

// RareDuplicates is enough of a warning if Forecast.Exact is true. Even then,
// an update can make a delivered row look new.
const RareDuplicates = "duplicates are possible, and their rows may have been changed or erased since"

// announcer tells the user what a recovery does, and what it cannot recover.
type announcer struct{ *request }

// announce tells the user what will be published, what cannot be recovered, and
// what a new slot has to wait for.
func (a announcer) announce(ctx context.Context, d *deployment, p plan, losses Losses) error {
	if p.reason != "" && !a.Announced {
		a.Say(p.reason)
	}
	caveatf := a.notef
	if a.isFirst(p) { // walferry has neither published nor missed an event yet
		caveatf = a.detailf
	}
	which := "the rows of the outbox tables that the slot has not sent"
	if p.bound.selectsAll() {
		which = "all rows of the outbox tables"
	}
	if a.Where != "" {
		which = "the rows of the outbox tables that meet the condition"
	}
	switch _, readable := a.DB.Broker.(broker.Readable); {
	case p.move != nil: // it says what it selects once it has compared the rows
	case readable:
		a.detailf("selected %s, except those that a topic already has", which)
	case p.bound.selectsAll():
		caveatf("selected %s. What was published cannot be read back, so delivered rows are sent again", which)
	default:
		caveatf("selected %s. What was published cannot be read back, so the rows of the last seconds before the checkpoint are sent again", which)
	}
	if !a.Announced {
		for _, line := range losses.Caveats(a.DB.Database) {
			caveatf("%s", line)
		}
	}
	if p.keepsSlot() {
		a.note("keeps the slot, which is at " + d.slot.ConfirmedFlush.String() + ". To keep the order, some rows that it still has may be sent twice")
	}
	if p.move == nil {
		a.detailf("%s", p.bound.describe(a.DB.Broker))
	}
	if !a.Announced && p.move == nil {
		caveatf(Duplicates)
	}
	if p.keepsSlot() {
		return nil
	}
	return a.nameOpenTransactions(ctx, d.pg.conn)
}

// nameOpenTransactions names the old transactions that a new slot has to wait
// for. Postgres may hide the age of a transaction from the role, so only
// transactions that are still open a second later are named.
func (a announcer) nameOpenTransactions(ctx context.Context, conn *pgx.Conn) error {
	const named = 5
	before, err := flow.OpenTransactions(ctx, conn, named)
	before = slices.DeleteFunc(before, func(t flow.Transaction) bool { return !t.MayBeOld() })
	if len(before) == 0 {
		return err
	}
	select {
	case <-ctx.Done():
	case <-time.After(time.Second):
	}
	open, err := flow.OpenTransactions(ctx, conn, named)
	for _, t := range open {
		if slices.ContainsFunc(before, func(b flow.Transaction) bool { return b.XID == t.XID }) {
			a.tell("a new slot has to wait for %s. To continue, %s", &t, t.Cure())
		}
	}
	return err
}

// losses returns the Losses of a plan. A new slot does not exist yet, so the
// gap then reaches to the end of the WAL.
func (a announcer) losses(ctx context.Context, d *deployment, p plan) (Losses, error) {
	if a.isFirst(p) {
		return Losses{}, nil
	}
	end := d.state.WALEnd
	if p.keepsSlot() {
		end = p.kept.From.Flushed
	}
	l, err := readLosses(ctx, a.DB, d.pg.conn, d.state, p.from, end)
	if c := p.from; c != nil {
		l.neverHadPrefix = c.ConfiguredMessages && !c.UnknownMessages && !a.DB.Memory().HadPrefix()
	}
	return l, err
}

// adviseReplay prints the replay of a gap that ends at start, unless the user
// has left rows out: it would send those too.
func (a announcer) adviseReplay(l Losses, start event.LSN) {
	l.retained.To = start
	if advice := l.Replay(a.DB.Database); advice != "" && a.Where == "" {
		a.note(advice)
	}
}
