package reconcile

import (
	"context"
	"errors"
	"fmt"

	"github.com/walferry/walferry/internal/audit"
	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/commands/resend"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/publish"
	"github.com/walferry/walferry/internal/table"
)

// account collects the rows that are owed: neither a record nor a proof shows their delivery, and they are not
// withheld.
type account struct {
	// beforeRepair owes all such rows, and afterRepair only the rows that a repair does not publish. recordResult
	// stores at most one of the two settlements.
	beforeRepair, afterRepair *delivery.Settlement

	// contradicted says that a row is missing although it is recorded as delivered, so that prune would delete it.
	contradicted bool

	// unresolved counts the owed rows that have a topic, and that a repair does not publish.
	unresolved int64

	// divertible counts the owed rows that cannot be published, and that on_poison lets a repair make dead letters of.
	divertible int64

	// formerlyIgnored counts the rows that an earlier entry of ignore.topics may have left out.
	formerlyIgnored int64

	// withoutTopic counts the rows that are ignored or cannot be published. The comparison does not get these rows.
	withoutTopic Counts

	// unnoted says why the repair could not store the identity of a topic that it has published to, or is nil.
	unnoted error
}

func newAccount(frame *resend.Frame) *account {
	xids := frame.Snapshot.XIDs
	return &account{beforeRepair: frame.NewSettlement(xids), afterRepair: frame.NewSettlement(xids)}
}

// owe notes an owed row. repairable says that a repair publishes the row, or makes a dead letter of it.
func (a *account) owe(table string, xid uint64, repairable bool) {
	a.beforeRepair.Owe(table, xid)
	if !repairable {
		a.afterRepair.Owe(table, xid)
	}
}

// oweRow is owe for a row of the comparison.
func (a *account) oweRow(table string, r *row, repairable bool) {
	a.owe(table, r.xid, repairable)
	if r.state == delivery.Delivered {
		a.contradicted = true
	}
	if !repairable {
		a.unresolved++
	}
}

// decide gives the findings about a row to the rule of delivery, and returns its answer.
func (w *run) decide(t *table.Row) (delivery.RepairDecision, delivery.Facts, error) {
	f, err := w.recorded.evidence.Facts(t, delivery.Findings{
		Totals:     w.totals.PeriodStates,
		Passed:     w.recorded.bridgePassed,
		ListedOnly: !w.o.fullRepair(),
	})
	if w.o.fullRepair() {
		return f.ForRepair(), f, err
	}
	return f.ForComparison(), f, err
}

// mayRepeat returns row.mayRepeat.
func (w *run) mayRepeat(t *table.Row, f delivery.Facts) bool {
	if f.Row == audit.Surplus { // the totals have identified the row as unsent
		return false
	}
	countsAsDelivered := !f.MayBeMissing()
	return countsAsDelivered || !w.recorded.evidence.KnowsAllTopics(t.Table())
}

// see tells both proofs of a row, in the first scan. For the totals, the row then counts as accounted for, unless
// doubtUnless is called with the returned minute.
func (w *run) see(t *table.Row, r delivery.RepairDecision, f delivery.Facts) audit.Minute {
	// Polling has no list of the rows that it has left out. So the settlement must owe them, or it would release them.
	leftOutByPolling := f.LeftOut && t.Class != 0
	// The record of another relay cannot be recognized, so nothing shows whether it has survived a loss.
	cannotBeLookedFor := f.OtherRelay && w.recorded.evidence.MayBeLost(t.Table(), t.XID)
	if leftOutByPolling || cannotBeLookedFor {
		w.account.owe(t.Table(), t.XID, false)
	}
	recordedAsLeftOut := f.LeftOut || f.State == delivery.LeftOut
	if r.State == delivery.LeftOut && recordedAsLeftOut {
		// The row is not accounted for, and is no reason for an alarm either.
		return noDoubt
	}
	minute := w.comparison.findings.See(t)
	if f.Cleared() && !r.InDoubt { // the totals account for it, even if its record has expired
		minute = noDoubt
	}
	return minute
}

// isOwed reports whether a row that has no record to look for must still be published, or made a dead letter.
func isOwed(r delivery.RepairDecision) bool { return r.InDoubt || r.State.Owed() }

// ignore counts a row that today's configuration ignores. The row may have become a dead letter before it was ignored.
func (w *run) ignore(t *table.Row) error {
	r, f, err := w.decide(t)
	minute := w.see(t, r, f)
	s := r.State
	if !s.Withheld() {
		s = delivery.Ignored
	}
	w.comparison.doubtUnless(s, t.Event.Source, minute)
	w.account.withoutTopic.Rows++
	w.account.withoutTopic.without(s)
	return err
}

// poison counts a row that cannot be published with today's configuration.
func (w *run) poison(t *table.Row, broken *table.RowError) error {
	r, f, err := w.decide(t)
	minute := w.see(t, r, f)
	w.account.withoutTopic.Rows++
	if !isOwed(r) {
		w.comparison.doubtUnless(r.State, t.Event.Source, minute)
		w.account.withoutTopic.without(r.State)
		return err
	}
	w.account.withoutTopic.without(delivery.NeverSent)
	diverts := publish.Diverts(&w.o.DB.Database.Outbox[t.Event.Source].Routing, broken.Kind)
	w.account.owe(t.Table(), t.XID, diverts)
	if diverts {
		w.account.divertible++
		w.comparison.findings.Plan(t.Event.Source, minute)
		w.comparison.toReport.Add(t.TableOID, t.Tuple)
		w.comparison.toRepair.Add(t.TableOID, t.Tuple)
	} else {
		w.comparison.doubtUnless(delivery.NeverSent, t.Event.Source, minute)
	}
	if w.account.withoutTopic.Blocked == 1 {
		w.hints = append(w.hints, "the first row that cannot be published: "+broken.Error())
	}
	return err
}

// recordResult stores the result, so that `walferry prune` and the audit can go by it. repaired says that the missing
// rows were published. A mere comparison writes only if prune would delete a missing row. So does a `walferry repair`
// that was declined, or is a dry run.
func (w *run) recordResult(ctx context.Context, repaired bool) error {
	declined := w.o.fullRepair() && !repaired
	mayWrite := w.o.Repair && !declined
	writes := mayWrite || w.account.contradicted
	sawAllRows := w.o.Since.IsZero()
	if !writes || !sawAllRows || w.o.DB.Store == nil {
		return nil
	}
	w.frame.CloseSnapshot(ctx)
	w.o.beginStage(StageRecord)
	settlement := w.account.beforeRepair
	if repaired {
		settlement = w.account.afterRepair
	}
	settlement.Holders = w.holders
	p := resend.Proved{
		Settlement: settlement,
		Streak:     w.frame.Streak,
		MustCount:  w.o.fullRepair() && repaired,
		Refutes:    w.account.contradicted && !settlement.Complete(),
	}
	if findings := w.comparison.findings; findings != nil && repaired {
		p.Correct = func(ctx context.Context, a *audit.Audit) error {
			w.o.beginStage(StageTotals)
			return a.Correct(ctx, findings)
		}
	}
	var unnoted error
	if w.account.unnoted != nil {
		// A deletion of that topic would go unnoticed, so its rows must not count as delivered.
		p.Settlement = nil
		unnoted = fmt.Errorf("`walferry prune` does not learn of this result: %w", w.account.unnoted)
	}
	_, err := p.Record(ctx, w.o.DB, w.frame.Conn, w.o.wait())
	err = errors.Join(unnoted, err)
	switch {
	case err == nil:
	case w.o.fullRepair():
		return err
	default:
		w.hints = append(w.hints, bridge.Explain(w.o.DB.Database.Name, err).Error())
	}
	return nil
}
