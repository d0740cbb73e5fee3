package deadletter

import (
	"context"

	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/state"
)

// Purge deletes the events in the database's closed dead letters: `walferry dlq purge`. The file must meet database.OwnValues.
func Purge(ctx context.Context, db database.DB) (state.Purged, error) {
	db, err := db.RecallNow(ctx)
	if err != nil {
		return state.Purged{}, err
	}
	return db.Letters.Purge(ctx, delivery.NewOpener(db).Stub)
}
