package deadletter

import (
	"context"
	"time"

	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/state"
)

// Purge deletes the events in the database's closed dead letters: `walferry dlq purge`. The file must meet database.OwnValues.
func Purge(ctx context.Context, db database.DB) (state.Purged, error) {
	return purge(ctx, db, func(*state.Letter) bool { return true })
}

// PurgeBefore is Purge for the events that became dead letters before a time. Call Purgeable first.
func PurgeBefore(ctx context.Context, db database.DB, cutoff time.Time) (state.Purged, error) {
	return purge(ctx, db, func(l *state.Letter) bool { return l.Time.Before(cutoff) })
}

// Purgeable counts the dead letters whose events PurgeBefore would delete. It returns 0 if walferry may not do so.
func Purgeable(ctx context.Context, db database.DB, cutoff time.Time) (n int, _ error) {
	if db.Letters == nil {
		return 0, nil
	}
	err := db.Letters.Scan(ctx, func(l *state.Letter) error {
		if l.NeedsPurge() && l.Time.Before(cutoff) {
			n++
		}
		return nil
	})
	if err == nil && n == 0 {
		return 0, nil
	}
	// Without the right to purge, nothing depends on the scan, so its failure does not count.
	if may, askErr := state.MayPurge(ctx, db.Letters); askErr != nil || !may {
		return 0, askErr
	}
	return n, err
}

func purge(ctx context.Context, db database.DB, selects func(*state.Letter) bool) (state.Purged, error) {
	db, err := db.RecallNow(ctx)
	if err != nil {
		return state.Purged{}, err
	}
	opener := delivery.NewOpener(db)
	return db.Letters.Purge(ctx, func(l *state.Letter) []byte {
		if !selects(l) {
			return nil
		}
		return opener.Stub(l)
	})
}
