package reconcile

import (
	"context"
	"fmt"

	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/delivery/publish"
	"github.com/walferry/walferry/internal/proof/table"
)

// repairs reports whether missing rows are published.
func (w *run) repairs() bool { return w.o.Repair && w.refused == nil }

// newRepair opens the sink for the missing rows. It fails if the advisory lock was lost, or if a previously absent topic now exists.
func (w *run) newRepair(ctx context.Context, fail func(error)) (*publish.Command, error) {
	if err := w.lock.Ping(ctx); err != nil {
		return nil, fmt.Errorf("the connection that has the lock: %w", err)
	}
	if err := w.checkAbsent(ctx); err != nil {
		return nil, err
	}
	o := w.o.DB
	w.book.Keys.DoubtRows(w.queries)
	cfg := delivery.NotingIfPossible(o, o.PublishingRows(), func(err error) { w.unnoted = err })
	return publish.Start(ctx, publish.Options{
		DB: o, Rules: publish.Rules{Parked: w.book.Keys, LastValues: w.lastValues}, Server: w.server, Late: true, Book: w.book,
		Open: publish.To(o.Broker, cfg), Fail: fail, Timeout: w.o.Timeout,
	})
}

// repair publishes a missing row, and counts what has become of it. That is not acknowledged yet: if it fails, the whole result is discarded.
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

// divert makes a dead letter of a row that cannot be published, if it is owed and on_poison says so.
func (w *run) divert(ctx context.Context, to *publish.Command, t *table.Row, broken *table.RowError) error {
	s, err := w.state(t)
	if err != nil || to == nil || !s.Owed() || !publish.Diverts(&w.o.Database.Outbox[t.Event.Source].Routing, broken.Kind) {
		return err
	}
	w.comparison.findings.Publish(t)
	w.outside.Blocked--
	w.outside.DeadLetters++
	_, err = to.Row(ctx, t, broken)
	return err
}
