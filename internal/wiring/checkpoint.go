package wiring

import (
	"context"
	"fmt"
	"time"

	"github.com/walferry/walferry/checkpoint"
	"github.com/walferry/walferry/internal/state"
)

// NoCheckpointError reports that the store has no checkpoint for a replication slot.
type NoCheckpointError struct {
	Place, Key string
	Topic      string // checkpoint.topic; public as a field of bridge.NoCheckpointError
}

func (e *NoCheckpointError) Error() string {
	return fmt.Sprintf("%s has no checkpoint %s: it is not known what was published from this slot", e.Place, e.Key)
}

// NoCheckpoint returns a *NoCheckpointError for the slot of o.Database.
func (o Options) NoCheckpoint() error {
	store := State(o)
	if store == nil {
		return state.ErrNone
	}
	return &NoCheckpointError{store.Place(), o.CheckpointKey(), o.Checkpoint.Topic}
}

// CheckpointKey returns the Kafka record key of the database's checkpoint.
func (o Options) CheckpointKey() string { return o.Database.Name + "/" + o.Database.StateName() }

// PrepareCheckpoints makes sure that checkpoints can be written; call it before creating the slot. If it creates the checkpoint topic, it reports
// that through the did callback.
func (o Options) PrepareCheckpoints(ctx context.Context, systemID string, did func(string)) error {
	if store := State(o); store != nil {
		return store.Prepare(ctx, systemID, did)
	}
	return nil
}

// ReadCheckpoint returns the checkpoint of the database, nil if there is none. It does not fence the writer of the checkpoint.
func (o Options) ReadCheckpoint(ctx context.Context) (*checkpoint.Checkpoint, error) {
	c, _, err := o.ReadCheckpoints(ctx)
	return c, err
}

// ReadCheckpoints returns the database's checkpoint, or nil if there is none, and all of the slot's values in the checkpoint topic, by key.
func (o Options) ReadCheckpoints(ctx context.Context) (c *checkpoint.Checkpoint, values map[string][]byte, err error) {
	store := State(o)
	if store == nil {
		return nil, nil, state.ErrNone
	}
	values, err = store.Read(ctx)
	if value := values[o.CheckpointKey()]; err == nil && value != nil {
		c, err = checkpoint.Parse(value)
	}
	return c, values, err
}

// FormerMessages reports whether logical messages with the old default prefix, config.FormerPrefix, still count as events. They do if an older
// version of walferry wrote the slot's checkpoint and no prefix is configured.
func (o Options) FormerMessages(c *checkpoint.Checkpoint) bool {
	return !o.Database.PrefixGiven && c != nil && !c.ConfiguredMessages
}

// IndexKept returns how long to keep entries of the time-to-LSN index. The index must reach further back than the WAL or rows looked up with it.
func (o Options) IndexKept() time.Duration { return o.Database.Retain.MaxAge + 24*time.Hour }
