package repair

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/health/flow"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/wal"
)

// Inspect returns the damage that Restore can correct. It returns nil if there is none, or if a bridge holds the
// source. If a check fails for a reason that only a person can correct, it returns that error.
func Inspect(ctx context.Context, db database.DB) (d *source.Damage, err error) {
	if db.Store == nil {
		return nil, nil
	}
	err = db.PG.With(ctx, func(conn *pgx.Conn) error {
		hold, _ := db.Source().Hold(ctx, conn) // Inspect reports the cause of an error
		switch {
		case hold.Holder == "":
			d, err = db.Source().Inspect(ctx, conn)
		case !db.Database.Polls(): // the holder may be the bridge of another database
			_, err = wal.ReadOwnSlot(ctx, conn, db.Database.Slot)
		}
		return err
	})
	return d, err
}

// InspectFully is Inspect, and also finds a slot that stops at a change from before its publication. That may take a
// temporary slot.
func InspectFully(ctx context.Context, db database.DB) (*source.Damage, error) {
	d, err := Inspect(ctx, db)
	if d != nil || err != nil {
		return d, err
	}
	if db.Store == nil || db.Database.Polls() {
		return nil, nil
	}
	cause := wal.CheckSlotAge(ctx, db, false)
	if !errors.Is(cause, hint.ErrOlderSlot) {
		return nil, nil
	}
	// The checkpoint does not show the rows that were not published.
	return &source.Damage{Cause: cause, Kind: flow.Gap, Unbounded: true, HasSlot: true, Gap: true}, nil
}
