package database

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/health/flow"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/replication"
)

// DeploymentOf returns the facts that decide which commands can be advised.
func DeploymentOf(db DB) flow.Deployment {
	return flow.Deployment{Database: db.Database.Name, Slot: db.Database.Slot, NoStore: db.Store == nil, HasSidecar: db.Sidecar != ""}
}

// Inspect is source.Source.Inspect on a connection of its own. It fails for a configuration that is refused, which only looks like damage.
func Inspect(ctx context.Context, db DB) (d *source.Damage, err error) {
	err = db.PG.With(ctx, func(conn *pgx.Conn) error {
		differences, _ := CompareOn(ctx, db, conn) // the source reports the cause of an error
		if err := differences.Err(db.AcceptGap); err != nil {
			return err
		}
		d, err = db.Source().Inspect(ctx, conn)
		return err
	})
	return d, err
}

// CheckNotRestored is state.CheckNotRestored for a database with a slot. Inspect does not look at the copy.
func CheckNotRestored(ctx context.Context, db DB) error {
	if db.Sink.File == "" { // only a file has a copy beside it
		return nil
	}
	return db.PG.With(ctx, func(conn *pgx.Conn) error {
		server, err := db.Source().ReadServer(ctx, conn)
		if err != nil {
			return err
		}
		read := func() (*checkpoint.Checkpoint, error) { return db.ReadCheckpoint(ctx) }
		return state.CheckNotRestored(db.Store, server, db.Database.Slot, read)
	})
}

// NoteMigration sets d.NeedsMigration, and returns d. An external table that is missing becomes the cause.
func NoteMigration(ctx context.Context, db DB, conn *pgx.Conn, d *source.Damage) *source.Damage {
	if !errors.Is(d.Cause, replication.ErrNoTable) {
		return d
	}
	d.NeedsMigration = d.Kind == flow.Gone
	if external := db.CheckMigrated(ctx, conn); errors.Is(external, replication.ErrNoTable) {
		d.Cause = external
		d.NeedsMigration = true
	}
	return d
}
