package database

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/state"
)

// ReadPause returns the pause of the database, or nil.
func (db DB) ReadPause(ctx context.Context) (*state.Pause, error) {
	return state.ReadPause(ctx, db.Store, db.CheckpointKey())
}

// PeekPause is ReadPause for a report. It also returns nil if the store does not answer soon.
func (db DB) PeekPause(ctx context.Context) *state.Pause {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	p, _ := db.ReadPause(ctx) // the report says elsewhere that the store cannot be read
	return p
}

// PeekHold says who holds the source. It returns nil if Postgres does not tell soon.
func (db DB) PeekHold(ctx context.Context) *source.Hold {
	ctx, cancel := context.WithTimeout(ctx, 4*time.Second)
	defer cancel()
	var hold source.Hold
	err := db.PG.With(ctx, func(conn *pgx.Conn) (err error) {
		hold, err = db.Source().Hold(ctx, conn)
		return err
	})
	if err != nil {
		return nil
	}
	return &hold
}
