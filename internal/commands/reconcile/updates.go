package reconcile

import (
	"context"
	"errors"
)

var errUpdated = errors.New("rows may have been updated, so their recorded states no longer hold")

// awaitUpdatesLate waits for Postgres' statistics of updates, if a row without a record has counted as delivered. An
// update can make an unsent row look delivered. Most comparisons find all records, and so need not wait. If the states
// have changed, it returns errUpdated, and Run makes a second attempt that waits first.
func (w *run) awaitUpdatesLate(ctx context.Context) error {
	if w.account.withoutTopic.Recorded == 0 && w.comparison.total().Recorded == 0 {
		return nil
	}
	w.o.beginStage(StageUpdates)
	changed, err := w.recorded.evidence.AwaitUpdates(ctx, w.o.DB, func(string) {})
	if err == nil && changed {
		return errUpdated
	}
	return err
}
