package reconcile

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/commands/resend"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/publish"
	"github.com/walferry/walferry/internal/table"
)

// ask calls approve. A person may have to answer, so no outbox table is locked meanwhile.
func (w *run) ask(ctx context.Context) (refused, err error) {
	if !w.o.fullRepair() {
		return w.approve(), nil
	}
	err = w.frame.Snapshot.Unlocked(ctx, w.queries, func() error {
		refused = w.approve()
		return refused
	})
	if refused != nil {
		return refused, nil
	}
	return nil, err
}

// approve returns why the missing rows must not be published, or nil.
func (w *run) approve() error {
	found := w.comparison.total()
	switch {
	case w.o.fullRepair():
		return w.o.Approve(resend.Plan{
			Rows:      found.Missing + w.account.divertible,
			Repeats:   w.comparison.mayRepeat,
			Differing: found.Different + found.Updated,
			Gone:      w.totals.Gone(),
			Details:   slices.Concat(w.missingByTopic(), w.recorded.evidence.DescribeLoss(), w.hints),
		})
	case !w.o.Repair || found.Missing <= w.o.MaxRepair:
		return nil
	}
	return hint.Errorf("check them with --report first: if topics were copied or created again, or outbox.topic was changed, consumers may already have these events. "+
		"To publish them all, raise --max-repair",
		"%d {row is|rows are} missing, which is more than --max-repair %d: nothing was published", found.Missing, w.o.MaxRepair)
}

// missingByTopic returns a line that counts the missing rows of the topics that lack the most, or nil.
func (w *run) missingByTopic() []string {
	topics := slices.Clone(w.comparison.topics)
	slices.SortStableFunc(topics, func(a, b *topic) int { return cmp.Compare(b.counts.Missing, a.counts.Missing) })
	var counts []string
	for _, t := range topics {
		if t.counts.Missing > 0 {
			counts = append(counts, fmt.Sprintf("%d to %s", t.counts.Missing, t.name))
		}
	}
	if counts == nil {
		return nil
	}
	return []string{"by topic: " + finding.Some(counts)}
}

// send calls read with a sink for the missing rows. It fails if the advisory lock was lost, or if a previously absent
// topic now exists.
func (w *run) send(ctx context.Context, read func(context.Context, *publish.Command) error) error {
	if err := w.frame.CheckLock(ctx); err != nil {
		return err
	}
	if err := w.checkAbsent(ctx); err != nil {
		return err
	}
	db := w.o.DB
	w.recorded.evidence.Keys.DoubtRows(w.queries)
	sender := resend.Sender{
		DB:         db,
		Server:     w.frame.Server,
		Evidence:   w.recorded.evidence,
		LastValues: w.recorded.lastValues,
		Late:       true,
		Doubted:    w.o.fullRepair(),
		Timeout:    w.o.Timeout,
		Sink: func(func(error)) broker.Config {
			return delivery.NotingIfPossible(db, db.PublishingRows(), func(err error) { w.account.unnoted = err })
		},
	}
	_, err := sender.Send(ctx, read)
	return err
}

// repair publishes a missing row, and counts what has become of it. The row is not acknowledged yet. If its delivery
// fails, the whole result is discarded.
func repair(ctx context.Context, to *publish.Command, t *table.Row, counts *Counts) (repaired bool, _ error) {
	s, err := to.Row(ctx, t, nil)
	if s == delivery.Delivered {
		counts.Repaired++
	} else {
		counts.Missing--
		counts.without(s)
	}
	return s == delivery.Delivered, err
}

// divert makes a dead letter of a row that cannot be published, if it is owed and on_poison says so. It does nothing if
// to is nil.
func (w *run) divert(ctx context.Context, to *publish.Command, t *table.Row, broken *table.RowError) error {
	r, _, err := w.decide(t)
	if err != nil || to == nil {
		return err
	}
	diverts := publish.Diverts(&w.o.DB.Database.Outbox[t.Event.Source].Routing, broken.Kind)
	if !isOwed(r) || !diverts {
		return nil
	}
	w.comparison.findings.Publish(t)
	w.account.withoutTopic.Blocked--
	w.account.withoutTopic.DeadLetters++
	_, err = to.Row(ctx, t, broken)
	return err
}
