package deadletter

import (
	"context"
	"time"

	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/quote"
	"github.com/walferry/walferry/internal/state"
)

// catalogTimeout is how long Purge waits for Postgres.
const catalogTimeout = 10 * time.Second

// Purge deletes the events in the database's closed dead letters: `walferry dlq purge`. The file must meet database.OwnValuesIfKnown.
func Purge(ctx context.Context, db database.DB) (state.Purged, error) {
	limited, cancel := context.WithTimeout(ctx, catalogTimeout)
	defer cancel()

	// Postgres only tells which tables were renamed since the last session, and the database may be gone for good.
	recalled, err := db.RecallNow(limited)
	if err != nil {
		if recalled, err = db.Recall(ctx); err != nil {
			return state.Purged{}, err
		}
	}
	return purge(ctx, recalled, func(*state.Letter) bool { return true })
}

// PurgeBefore is Purge for the events that became dead letters before a time. Call Purgeable first.
func PurgeBefore(ctx context.Context, db database.DB, cutoff time.Time) (state.Purged, error) {
	db, err := db.RecallNow(ctx)
	if err != nil {
		return state.Purged{}, err
	}
	return purge(ctx, db, func(l *state.Letter) bool { return l.Time.Before(cutoff) })
}

// CheckPurged returns an error if closed dead letters of db still have their events after a purge. It says whose letter holds them.
func CheckPurged(db database.DB, n state.Purged) error {
	const stay = "%d closed dead letter{|s} {keeps its event|keep their events}, because Kafka can delete only the oldest records of a topic, and %s"
	switch {
	case n.Held == 0:
		return nil
	case n.Holder == "":
		return hint.Errorf("delete that record once the consumer no longer needs it, and give consumers a topic of their own",
			stay, n.Held, "an earlier one is the dead letter of a consumer")
	case n.Holder == db.Database.Name:
		return hint.Errorf("retry or discard the open dead letters that `walferry dlq list` shows, and run `walferry dlq purge`",
			stay, n.Held, "an earlier dead letter of "+n.Holder+" is still needed")
	}
	return hint.Errorf("with the configuration of that deployment, retry or discard its open dead letters, and run `walferry dlq purge`, which needs no Postgres",
		stay, n.Held, "an earlier dead letter of "+quote.Text(n.Holder)+" is open, or was not purged")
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

// purge needs a db that has recalled its earlier sources.
func purge(ctx context.Context, db database.DB, selects func(*state.Letter) bool) (state.Purged, error) {
	opener := delivery.NewOpener(db)
	return db.Letters.Purge(ctx, func(l *state.Letter) []byte {
		if !selects(l) {
			return nil
		}
		return opener.Stub(l)
	})
}
