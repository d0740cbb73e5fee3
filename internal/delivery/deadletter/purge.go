package deadletter

import (
	"context"

	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/state"
)

// Purge deletes the events in the database's closed dead letters: `walferry dlq purge`.
func Purge(ctx context.Context, o database.DB) (state.Purged, error) {
	if err := database.CheckOwner(ctx, o); err != nil {
		return state.Purged{}, err
	}
	o, err := o.RecallNow(ctx)
	if err != nil {
		return state.Purged{}, err
	}
	return o.Letters.Purge(ctx, delivery.NewOpener(o).Stub)
}
