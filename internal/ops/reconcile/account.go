package reconcile

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/walferry/walferry/bridge"
	"github.com/walferry/walferry/checkpoint"
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/delivery/publish"
	"github.com/walferry/walferry/internal/ops/survey"
	"github.com/walferry/walferry/internal/proof/audit"
	"github.com/walferry/walferry/internal/proof/table"
	"github.com/walferry/walferry/internal/state"
)

// account is what walferry has recorded about the rows, and what the comparison adds to that.
type account struct {
	streak     *delivery.Streak
	book       *delivery.Book
	lastValues *delivery.LastValues
	lost       []broker.Identity // see delivery.Settlement.Lost
	unnoted    error             // why the repair could not note the identity of a topic
	polled     bool              // the tables are polled, or were
	values     state.Values
	totals     survey.Totals // only during a repair
	unbroken   bool          // the bridge itself has passed all rows of the snapshot

	// found has the rows that are owed, and left those of them that a repair does not publish.
	found, left  *delivery.Settlement
	contradicted bool  // a row is missing that is recorded as delivered
	unresolved   int64 // rows of topics that are owed, and that a repair does not publish
	divertible   int64 // rows that on_poison makes dead letters of

	formerlyIgnored int64 // rows that an earlier entry of ignore.topics may have left out
}

func (w *run) findLostTopics(ctx context.Context) (err error) {
	w.lost, err = delivery.LostTopics(ctx, w.o.DB)
	return err
}

// openBook reads the dead letters, the record of what was streamed, and past snapshots. These help to tell missing records from expired ones.
func (w *run) openBook(ctx context.Context) (err error) {
	o := w.o.DB
	_, values, doubt := o.Source().Verify(ctx, w.conn) // rows can be compared despite a gap, and without checkpoints
	if store := o.Store; doubt != nil && store != nil {
		if values, err = store.Read(ctx); err != nil {
			return err
		}
	}
	w.values = values
	w.history = snapshots(checkpoint.Index(values, o.CheckpointKey()), w.server)
	passed := ""
	if doubt == nil {
		passed = w.snapshot.XIDs
	}
	proof, err := o.Source().ProofAfter(ctx, values, passed)
	if err = cmp.Or(err, proof.Err()); err != nil {
		return err
	}
	w.streak, w.unbroken, w.polled = delivery.StreakOf(o, proof), doubt == nil, proof.Polled
	for i := range w.comparison.sources {
		w.comparison.sources[i].polled = w.polled
	}
	expired, err := state.Expired(ctx, o.Letters)
	if err != nil {
		return err
	}
	if w.book, err = delivery.Open(ctx, o, w.streak); err != nil {
		return err
	}
	if w.o.fullRepair() {
		survey.WarnOfIgnored(ctx, w.book, w.o.Say)
	}
	w.book.Classify(w.queries)
	w.lastValues = &delivery.LastValues{DB: o, Book: w.book}
	w.found, w.left = delivery.NewSettlement(o, w.snapshot.XIDs, expired), delivery.NewSettlement(o, w.snapshot.XIDs, expired)
	w.comparison.owed = func(r *row, missing bool) {
		w.contradicted = w.contradicted || r.state == delivery.Delivered
		w.owe(w.rows[r.source].Table, r.xid, missing)
		if !missing {
			w.unresolved++
		}
	}
	return nil
}

func (a *account) owe(table string, xid uint64, repairable bool) {
	if a.found.Owe(table, xid); !repairable {
		a.left.Owe(table, xid)
	}
}

// ruling gives the findings about a row to the rule of delivery, and returns its answer.
func (w *run) ruling(t *table.Row) (delivery.Ruling, delivery.Facts, error) {
	f, err := w.book.Facts(t, delivery.Findings{Totals: w.totals.PeriodStates, Passed: w.unbroken, ListedOnly: !w.o.fullRepair()})
	if w.o.fullRepair() {
		return f.ForRepair(), f, err
	}
	return f.ForComparison(), f, err
}

// see is ruling for the first scan, which also tells both proofs of the row. It returns the argument of doubtUnless.
func (w *run) see(t *table.Row) (delivery.Ruling, audit.Minute, error) {
	r, f, err := w.ruling(t)
	skipped := f.LeftOut && t.Class != 0 // polling has no other list of such rows
	cannotBeLookedFor := f.OtherRelay && w.book.MayBeLost(t.Table(), t.XID)
	if skipped || cannotBeLookedFor {
		w.owe(t.Table(), t.XID, false)
	}
	omitted := r.State == delivery.LeftOut && (f.LeftOut || f.State == delivery.LeftOut)
	if omitted { // it is not accounted for, and is no reason for an alarm either
		return r, noDoubt, err
	}
	minute := w.comparison.findings.See(t)
	if f.Cleared() && !r.InDoubt { // the totals account for it, even if its record has expired
		minute = noDoubt
	}
	return r, minute, err
}

// isOwed reports whether a row that has no record to look for must still be published, or made a dead letter.
func isOwed(r delivery.Ruling) bool { return r.InDoubt || r.State.Owed() }

// ignore counts a row that today's configuration ignores. It may be a dead letter from before that.
func (w *run) ignore(t *table.Row) error {
	r, minute, err := w.see(t)
	s := r.State
	if !s.Withheld() {
		s = delivery.Ignored
	}
	w.comparison.doubtUnless(s, t.Event.Source, minute)
	w.outside.Rows++
	w.outside.without(s)
	return err
}

// poison counts a row that cannot be published with today's configuration.
func (w *run) poison(t *table.Row, broken *table.RowError) error {
	r, minute, err := w.see(t)
	w.outside.Rows++
	if !isOwed(r) {
		w.comparison.doubtUnless(r.State, t.Event.Source, minute)
		w.outside.without(r.State)
		return err
	}
	w.outside.without(delivery.NeverSent)
	diverts := publish.Diverts(&w.o.Database.Outbox[t.Event.Source].Routing, broken.Kind)
	w.owe(t.Table(), t.XID, diverts)
	if diverts {
		w.divertible++
	} else {
		w.comparison.doubtUnless(delivery.NeverSent, t.Event.Source, minute)
	}
	if w.outside.Blocked == 1 {
		w.hints = append(w.hints, "the first row that cannot be published: "+broken.Error())
	}
	return err
}

// recordResult stores the result, so that `walferry prune` and the audit can go by it. A mere comparison writes only if prune would delete a missing row.
func (w *run) recordResult(ctx context.Context) error {
	refused := w.o.fullRepair() && w.refused != nil
	writes := w.o.Repair && !refused || w.contradicted
	if !writes || w.o.Store == nil {
		return nil
	}
	w.closeSnapshot(ctx)
	p := survey.Proved{Settlement: w.found, Streak: w.streak, MustCount: w.o.fullRepair() && !refused}
	if w.repairs() {
		p.Settlement = w.left
	}
	p.Settlement.Lost = w.lost
	p.Refutes = w.contradicted && !p.Settlement.Complete()
	if findings := w.comparison.findings; findings != nil && w.repairs() {
		p.Correct = func(ctx context.Context, a *audit.Audit) error { return a.Correct(ctx, findings) }
	}
	var unnoted error
	if w.unnoted != nil { // a deletion of that topic would go unnoticed, so its rows must not count as delivered
		p.Settlement = nil
		unnoted = fmt.Errorf("`walferry prune` does not learn of this result: %w", w.unnoted)
	}
	_, err := p.Record(ctx, w.o.DB, w.conn, w.wait())
	switch err = errors.Join(unnoted, err); {
	case err == nil:
	case w.o.fullRepair():
		return err
	default:
		w.hints = append(w.hints, bridge.Explain(w.o.Database.Name, err).Error())
	}
	return nil
}
