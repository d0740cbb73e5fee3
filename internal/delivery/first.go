package delivery

import (
	"context"

	"github.com/walferry/walferry/internal/audit"
	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/replication"
)

// FirstCheckpoint is where a command lets the bridge begin on a slot that it has prepared.
type FirstCheckpoint struct {
	Server      checkpoint.ServerState
	Publication *replication.Publication
	Resume      checkpoint.Resume
	Streak      *Streak
	Totals      *audit.Stream // if nil, the bridge begins new ones
	// Adopted says that the slot is older than any checkpoint, so that it is not known whether its logical messages are
	// events.
	Adopted bool
}

// Write stores the checkpoint, together with the streak and the sources of db's configuration.
func (f FirstCheckpoint) Write(ctx context.Context, db database.DB, store checkpoint.Store) error {
	if err := database.UseSources(ctx, db, store.Values(), f.Server, f.Publication); err != nil {
		return err
	}
	k := &checkpoint.Keeper{
		Store: store, Key: db.CheckpointKey(), Kept: db.IndexKept(), ConfiguredMessages: db.Database.PrefixGiven,
		UnknownMessages: f.Adopted,
		Beside:          f.Totals.Beside(db.Memory().Beside(f.Streak.Beside)),
	}
	return k.Begin(ctx, f.Server, f.Resume, true)
}
