package halt

import (
	"context"
	"errors"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/quote"
)

// WhyNoRow says why no row can keep the event of n once that is a dead letter. It returns "" if one may. It does not connect to Postgres.
func WhyNoRow(db database.DB, n *PoisonNote) string {
	switch {
	case n.isAboutMessage():
		return "a logical message has no row"
	case n.ID == "" || len(n.ID) >= MaxID:
		return "its row cannot be found by its id"
	}
	for _, outbox := range db.Database.Outbox {
		t := db.Table(outbox)
		if t.Schema+"."+t.Name == n.Where && outbox.Progress.By == config.ByDelete {
			return "polling deletes its row"
		}
	}
	return ""
}

// checkRowIsKept fails unless a row has the event of n, and stays while the dead letter is open.
func checkRowIsKept(ctx context.Context, db database.DB, n *PoisonNote) error {
	why := WhyNoRow(db, n)
	if why == "" {
		row, err := delivery.OpenKeptRow(ctx, db, n.Where, n.ID)
		if err == nil {
			row.Close(ctx)
			return nil
		}
		missing, ok := errors.AsType[*delivery.NoRowError](err)
		if !ok {
			return err
		}
		why = missing.Reason
	}
	discard := quote.Command("`walferry dlq add --discard-payload --database %s %s`", db.Database.Name, n.Position)
	return hint.Errorf(discard+" continues without it, which cannot be undone",
		"the payload of event %s would be lost: %s, and %s", n.Position, n.NotDiverted, why)
}

// Answers reports whether the decision d, which may be nil, ends the halt of n. One that was made for a whole dead letter does not end the halt at
// an event that no letter can hold.
func Answers(d, n *PoisonNote) bool { return d != nil && (d.WithoutPayload || !n.WithoutPayload) }
