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
	"github.com/walferry/walferry/route"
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

// state returns what is recorded about a row. inDoubt says that `walferry repair` publishes the row unless it finds its record.
func (w *run) state(t *table.Row) (s delivery.State, inDoubt bool, err error) {
	s, err = w.book.Row(t)
	if err != nil {
		return s, false, err
	}
	if s == delivery.LeftOut && t.Class == table.ClassEarlier && w.book.MayBeLost(t.Table(), t.XID) {
		w.owe(t.Table(), t.XID, false)
	}
	passed := s == delivery.Waiting && w.unbroken
	if passed {
		s = delivery.Delivered
	}
	if !w.o.Repair {
		return s, false, nil
	}
	facts, err := w.book.Facts(t, w.totals.Verdicts.Of(t))
	if passed {
		facts.State = delivery.Delivered
	}
	fate := delivery.Decide(facts)
	switch {
	case s == delivery.Unknown && fate == delivery.Done:
		s = delivery.Delivered
	case w.o.Approve == nil:
	case fate == delivery.IsLeftOut && facts.LeftOut && !s.Withheld():
		if t.Class != 0 { // polling has no other list of such rows
			w.owe(t.Table(), t.XID, false)
		}
		s = delivery.LeftOut
	case facts.MayBeMissing():
		inDoubt = true
		if s == delivery.LeftOut { // the totals refute the mark of another relay
			s = delivery.Unknown
		}
	}
	return s, inDoubt, err
}

// see tells the audit of a row, and returns its age. A row that is left out is not accounted for, and is no reason for an alarm either.
func (w *run) see(t *table.Row, s delivery.State) audit.Minute {
	omitted := s == delivery.LeftOut && t.Class != table.ClassEarlier
	if omitted {
		return unseen
	}
	return w.comparison.findings.See(t)
}

// compacted returns the state that a row has if its compacted topic has no record of it.
func (a *account) compacted(ctx context.Context, t *table.Row, m *route.Message, known delivery.State) (delivery.State, error) {
	if compacts, err := a.lastValues.Compacts(ctx, m.Topic); !compacts {
		return known, err
	}
	if known == delivery.Delivered {
		lost, err := a.lastValues.NeverHad(ctx, m)
		a.contradicted = a.contradicted || lost
		return known.Given(lost), err
	}
	standing, err := a.lastValues.Judge(ctx, &t.Event, m, known)
	return map[delivery.Standing]delivery.State{delivery.Newer: delivery.NeverSent, delivery.Last: delivery.Delivered, delivery.Older: delivery.Superseded}[standing], err
}

// stateOfPoison is state for a row that has no record to look for. If it is in doubt, that outweighs a recorded delivery.
func (w *run) stateOfPoison(t *table.Row) (delivery.State, error) {
	s, inDoubt, err := w.state(t)
	if inDoubt {
		s = delivery.Unknown
	}
	return s, err
}

// ignore counts a row that today's configuration ignores. It may be a dead letter from before that.
func (w *run) ignore(t *table.Row) error {
	s, _, err := w.state(t)
	if !s.Withheld() {
		s = delivery.Ignored
	}
	w.comparison.doubtUnless(s, t.Event.Source, w.see(t, s))
	w.outside.Rows++
	w.outside.without(s)
	return err
}

// poison counts a row that cannot be published with today's configuration.
func (w *run) poison(t *table.Row, broken *table.RowError) error {
	s, err := w.stateOfPoison(t)
	minute := w.see(t, s)
	w.outside.Rows++
	if !s.Owed() {
		w.comparison.doubtUnless(s, t.Event.Source, minute)
		w.outside.without(s)
		return err
	}
	w.outside.without(delivery.NeverSent)
	diverts := publish.Diverts(&w.o.Database.Outbox[t.Event.Source].Routing, broken.Kind)
	w.owe(t.Table(), t.XID, diverts)
	if diverts {
		w.divertible++
	} else {
		w.comparison.findings.Doubt(t.Event.Source, minute)
	}
	if w.outside.Blocked == 1 {
		w.hints = append(w.hints, "the first row that cannot be published: "+broken.Error())
	}
	return err
}

// recordResult stores the result, so that `walferry prune` and the audit can go by it. A mere comparison writes only if prune would delete a missing row.
func (w *run) recordResult(ctx context.Context) error {
	refused := w.o.Approve != nil && w.refused != nil
	writes := w.o.Repair && !refused || w.contradicted
	if !writes || w.o.Store == nil {
		return nil
	}
	w.closeSnapshot(ctx)
	p := survey.Proved{Settlement: w.found, Streak: w.streak, MustCount: w.o.Approve != nil && !refused}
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
	case w.o.Approve != nil:
		return err
	default:
		w.hints = append(w.hints, bridge.Explain(w.o.Database.Name, err).Error())
	}
	return nil
}
