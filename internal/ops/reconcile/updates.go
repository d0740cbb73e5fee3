package reconcile

import (
	"context"
	"errors"
	"slices"
)

var errUpdated = errors.New("rows may have been updated, so their recorded states no longer hold")

// awaitUpdatesLate checks the recorded states, if a row has passed as delivered without its record. Most comparisons find all records, and so
// need not wait. If the states have changed, the comparison is repeated with awaitUpdatesFirst.
func (w *run) awaitUpdatesLate(ctx context.Context) error {
	recorded := w.outside.Recorded > 0 || slices.ContainsFunc(w.comparison.topics, func(t *topic) bool { return t.counts.Recorded > 0 })
	if w.awaitFirst || !recorded {
		return nil
	}
	changed, err := w.book.AwaitUpdates(ctx, w.o.DB, func(string) {})
	if err == nil && changed {
		return errUpdated
	}
	return err
}

func (w *run) awaitUpdatesFirst(ctx context.Context) error {
	if !w.awaitFirst {
		return nil
	}
	_, err := w.book.AwaitUpdates(ctx, w.o.DB, func(text string) { w.hints = append(w.hints, text) })
	return err
}
