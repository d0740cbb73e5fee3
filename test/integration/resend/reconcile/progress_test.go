package reconcile

import (
	"slices"
	"testing"

	"github.com/walferry/walferry/internal/commands/reconcile"
	"github.com/walferry/walferry/internal/testkit/world"
)

func TestProgressNamesEachStepAfterTheWaitForTheSlot(t *testing.T) {
	world.Parallel(t)
	w := world.New(t, world.Newest(t), nil)
	w.Kafka().PublishMostOf100()
	w.Postgres().ConfirmAll()
	db := w.Open()
	db.Database.Audit = true
	var got []string
	_, err := reconcile.Run(t.Context(), reconcile.Options{
		DB: db, Memory: 1 << 20, Timeout: world.Patience,
		Progress: func(stage string, _, _ int64) {
			if stage == reconcile.StageWait {
				got = nil
			} else {
				got = slices.Compact(append(got, stage))
			}
		},
	})
	want := []string{
		reconcile.StageEvidence, reconcile.StageTotals, reconcile.StageCount, reconcile.StageTables, reconcile.StageTopics, reconcile.StageCompare,
	}
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("got %q, %v, want %q", got, err, want)
	}
}
