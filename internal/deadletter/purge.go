package deadletter

import (
	"context"

	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/wiring"
)

// Purge deletes the events in the database's closed dead letters: `walferry dlq purge`.
func Purge(ctx context.Context, o wiring.Options) (state.Purged, error) {
	if err := wiring.CheckOwner(ctx, o); err != nil {
		return state.Purged{}, err
	}
	o, err := wiring.RecallNow(ctx, o)
	if err != nil {
		return state.Purged{}, err
	}
	return wiring.Letters(o).Purge(ctx, delivery.NewOpener(o).Stub)
}
