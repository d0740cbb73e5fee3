package database

import (
	"context"
	"fmt"
	"time"

	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/state"
)

// NoCheckpointError reports that the store has no checkpoint for a replication slot.
type NoCheckpointError struct {
	Place, Key string
}

func (e *NoCheckpointError) Error() string {
	return fmt.Sprintf("%s has no checkpoint %s: it is not known what was published from this slot", e.Place, e.Key)
}

// NoCheckpoint returns a *NoCheckpointError for the slot of db.Database.
func (db DB) NoCheckpoint() error {
	if db.Store == nil {
		return state.ErrNone
	}
	return &NoCheckpointError{db.Store.Place(), db.CheckpointKey()}
}

// CheckpointKey returns the Kafka record key of the database's checkpoint.
func (o Settings) CheckpointKey() string { return o.Database.Name + "/" + o.Database.StateName() }

// PrepareCheckpoints makes sure that checkpoints can be written; call it before creating the slot. If it creates the checkpoint topic, it reports
// that through the did callback.
func (db DB) PrepareCheckpoints(ctx context.Context, systemID string, did func(string)) error {
	if db.Store != nil {
		return db.Store.Prepare(ctx, systemID, did)
	}
	return nil
}

// ReadCheckpoint returns the checkpoint of the database, nil if there is none. It does not fence the writer of the checkpoint.
func (db DB) ReadCheckpoint(ctx context.Context) (*checkpoint.Checkpoint, error) {
	c, _, err := db.ReadCheckpoints(ctx)
	return c, err
}

// ReadCheckpoints returns the database's checkpoint, or nil if there is none, and all of the slot's values in the checkpoint topic, by key.
func (db DB) ReadCheckpoints(ctx context.Context) (c *checkpoint.Checkpoint, values map[string][]byte, err error) {
	if db.Store == nil {
		return nil, nil, state.ErrNone
	}
	values, err = db.Store.Read(ctx)
	if value := values[db.CheckpointKey()]; err == nil && value != nil {
		c, err = checkpoint.Parse(value)
	}
	return c, values, err
}

// FormerMessages reports whether logical messages with the old default prefix, config.FormerPrefix, still count as events. They do if an older
// version of walferry wrote the slot's checkpoint and no prefix is configured.
func (o Settings) FormerMessages(c *checkpoint.Checkpoint) bool {
	return !o.Database.PrefixGiven && c != nil && !c.ConfiguredMessages
}

// IndexKept returns how long to keep entries of the time-to-LSN index. The index must reach further back than the WAL or rows looked up with it.
func (o Settings) IndexKept() time.Duration { return o.Database.Retain.MaxAge + 24*time.Hour }

// ReadProgress is ReadCheckpoints for what works with dead letters and decisions, with any source. See source.Source.Passed.
func (db DB) ReadProgress(ctx context.Context) (*checkpoint.Checkpoint, state.Values, error) {
	_, values, err := db.ReadCheckpoints(ctx)
	if err != nil {
		return nil, values, err
	}
	c, err := db.Source().Passed(values)
	return c, values, err
}
