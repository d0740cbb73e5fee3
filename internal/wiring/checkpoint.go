package wiring

import (
	"context"
	"fmt"
	"time"

	"github.com/walferry/walferry/checkpoint"
	"github.com/walferry/walferry/checkpoint/kafkastore"
	"github.com/walferry/walferry/internal/kafka"
	"github.com/walferry/walferry/route"
)

// NoCheckpointError reports that the checkpoint topic has no checkpoint for a replication slot.
type NoCheckpointError struct{ Topic, Key string }

func (e *NoCheckpointError) Error() string {
	return fmt.Sprintf("topic %q has no checkpoint %s: it is not known what was published from this slot", e.Topic, e.Key)
}

// NoCheckpoint returns a *NoCheckpointError for the slot of o.Database.
func (o Options) NoCheckpoint() error {
	return &NoCheckpointError{o.Checkpoint.Topic, o.CheckpointKey()}
}

// CheckpointKey returns the Kafka record key of the database's checkpoint.
func (o Options) CheckpointKey() string { return o.Database.Name + "/" + o.Database.Slot }

// Checkpoints returns the configuration of the database's checkpoint store. systemID, the Postgres system identifier, may be empty unless a Store is
// opened. It is part of the transactional ID, so that the bridges of two Postgres clusters never fence each other.
func (o Options) Checkpoints(systemID string) (kafkastore.Config, error) {
	key := o.CheckpointKey()
	client, err := o.KafkaClient()
	cfg := kafkastore.Config{
		Client: client, Topic: o.Checkpoint.Topic, Key: key,
		TransactionalID: "walferry/" + systemID + "/" + key, Create: o.creation(),
	}
	if o.ExactlyOnce {
		patterns := []string{o.Kafka.DeadLetterTopic}
		for _, source := range o.RouteConfig().Sources {
			patterns = append(patterns, source.Patterns()...)
		}
		cfg.IsEvents = func(topic string) bool { return route.Allows(patterns, topic) }
	}
	return cfg, err
}

// PrepareCheckpoints makes sure that checkpoints can be written; call it before creating the slot. If it creates the checkpoint topic, it reports
// that through the did callback.
func (o Options) PrepareCheckpoints(ctx context.Context, systemID string, did func(string)) error {
	if o.Checkpoint.Topic == "" {
		return nil
	}
	o, ctx, cancel := o.failFast(ctx)
	defer cancel()
	cfg, err := o.Checkpoints(systemID)
	if err != nil {
		return err
	}
	cfg.Create.Created = func(t kafka.NewTopic) { did("created topic " + t.String()) }
	return unreachable(ctx, kafkastore.Prepare(ctx, cfg))
}

// ReadCheckpoint returns the checkpoint of the database, nil if there is none. It does not fence the writer of the checkpoint.
func (o Options) ReadCheckpoint(ctx context.Context) (*checkpoint.Checkpoint, error) {
	c, _, err := o.ReadCheckpoints(ctx)
	return c, err
}

// ReadCheckpoints returns the database's checkpoint, or nil if there is none, and all of the slot's values in the checkpoint topic, by key.
func (o Options) ReadCheckpoints(ctx context.Context) (c *checkpoint.Checkpoint, values map[string][]byte, err error) {
	if o.clients == nil { // called from a CLI command: fail fast, because a user is waiting
		var cancel context.CancelFunc
		o, ctx, cancel = o.failFast(ctx)
		defer cancel()
	}
	cfg, err := o.Checkpoints("")
	if err != nil {
		return nil, nil, err
	}
	values, err = kafkastore.Read(ctx, cfg)
	err = unreachable(ctx, err)
	if err == nil && values[cfg.Key] != nil {
		c, err = checkpoint.Parse(values[cfg.Key])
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
