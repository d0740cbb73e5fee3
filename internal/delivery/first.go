package delivery

import (
	"context"
	"maps"

	"github.com/walferry/walferry/internal/audit"
	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery/ignored"
	"github.com/walferry/walferry/internal/state"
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

	// Also has further values to store with the checkpoint. A nil value is deleted.
	Also state.Values
}

// Write stores the checkpoint, together with the streak and the sources of db's configuration.
func (f FirstCheckpoint) Write(ctx context.Context, db database.DB, store checkpoint.Store) error {
	if err := database.UseSources(ctx, db, store.Values(), f.Server, f.Publication); err != nil {
		return err
	}

	rules, err := f.ignoreRules(ctx, db, store.Values())
	if err != nil {
		return err
	}
	evidence := f.Totals.Beside(db.Memory().Beside(f.Streak.Beside))
	beside := func(c *checkpoint.Checkpoint) state.Values {
		values := maps.Clone(evidence(c))
		maps.Copy(values, rules)
		maps.Copy(values, f.Also)
		return values
	}

	k := &checkpoint.Keeper{
		Store: store, Key: db.CheckpointKey(), Kept: db.IndexKept(), ConfiguredMessages: db.Database.PrefixGiven,
		UnknownMessages: f.Adopted,
		Beside:          beside,
	}
	return k.Begin(ctx, f.Server, f.Resume, true)
}

// ignoreRules returns the rules of ignore.topics that must change because the stored checkpoint is of another cluster.
func (f FirstCheckpoint) ignoreRules(ctx context.Context, db database.DB, stored state.Values) (state.Values, error) {
	former, _ := checkpoint.Parse(stored[db.CheckpointKey()]) // nil if there is none
	if former == nil || former.SystemID == f.Server.SystemID {
		return nil, nil
	}
	return ignored.AfterMove(ctx, db, stored)
}
