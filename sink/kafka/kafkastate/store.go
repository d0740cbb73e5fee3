// Package kafkastate keeps the state of a database in Kafka: values in a compacted topic, and dead letters in partition 0 of another.
//
// Only a later record tells whether a dead letter is open, so a process reads the whole topic of
// letters once, into an index (index.go). The index has the offsets and the outcome of each letter
// (entries.go), and no event. Each question first extends it to the topic's present end, so no
// answer is older than its question. A scan then fetches only the letters that it needs (scan.go).
//
// The index is built again if the topic has another ID or start, or lacks a record that was read.
package kafkastate

import (
	"context"
	"errors"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/sink/kafka"
	"github.com/walferry/walferry/sink/kafka/checkpointtopic"
	"github.com/walferry/walferry/sink/kafka/compacted"
	"github.com/walferry/walferry/sink/kafka/kafkabroker"
)

// Store implements state.Store.
type Store struct {
	Broker      kafkabroker.Broker
	Topic, Key  string
	ExactlyOnce bool
	Names       []string        // of all databases of the process
	Events      func() []string // returns patterns for the topics of events
}

// Place implements state.Store.
func (s Store) Place() string { return "topic " + s.Topic }

// Config returns the configuration of the checkpoint store. systemID, the Postgres system identifier, may be empty unless a checkpointtopic.Store is
// opened. It is part of the transactional ID, so that the bridges of two Postgres clusters never fence each other.
func (s Store) Config(systemID string) (checkpointtopic.Config, error) {
	client, err := s.Broker.Client()
	cfg := checkpointtopic.Config{
		Client: client, Topic: s.Topic, Key: s.Key,
		TransactionalID: "walferry/" + systemID + "/" + s.Key, Create: s.Broker.Creation(nil),
		Sharing: s.Broker.Sharing(s.Names),
	}
	if s.ExactlyOnce {
		patterns := append(s.Events(), s.Broker.Kafka.DeadLetterTopic)
		cfg.IsEvents = func(topic string) bool { return route.Allows(patterns, topic) }
	}
	return cfg, err
}

// failFast calls do with the configuration of the store. See kafkabroker.Broker.FailFast.
func (s Store) failFast(ctx context.Context, systemID string, do func(context.Context, checkpointtopic.Config) error) error {
	return s.Broker.FailFast(ctx, func(ctx context.Context, b kafkabroker.Broker) error {
		s.Broker = b
		cfg, err := s.Config(systemID)
		if err != nil {
			return err
		}
		return do(ctx, cfg)
	})
}

// Prepare implements state.Store.
func (s Store) Prepare(ctx context.Context, systemID string, did func(string)) error {
	return s.failFast(ctx, systemID, func(ctx context.Context, cfg checkpointtopic.Config) error {
		cfg.Create = s.Broker.Creation(func(topic string) { did("created topic " + topic) })
		return checkpointtopic.Prepare(ctx, cfg)
	})
}

// Read implements state.Store.
func (s Store) Read(ctx context.Context) (values state.Values, err error) {
	err = s.failFast(ctx, "", func(ctx context.Context, cfg checkpointtopic.Config) (err error) {
		values, err = checkpointtopic.Read(ctx, cfg)
		return err
	})
	if errors.Is(err, compacted.ErrStillReading) {
		return nil, &state.StillReadingError{Err: err}
	}
	return values, err
}

// List implements state.Shared.
func (s Store) List(ctx context.Context) (state.Values, error) {
	s.Key = ""
	return s.Read(ctx)
}

// Acquire implements state.Store.
func (s Store) Acquire(ctx context.Context, systemID string) (checkpoint.Store, error) {
	s.Broker = s.Broker.Watched()
	cfg, err := s.Config(systemID)
	if err != nil {
		return nil, err
	}
	store, err := checkpointtopic.Open(ctx, cfg)
	if err != nil {
		return nil, s.Broker.Explain(err)
	}
	return store, nil
}

// Transact is Acquire, and also returns a sink. Each Write of the store commits the events of that sink.
func (s Store) Transact(ctx context.Context, systemID string, events broker.Config) (*checkpointtopic.Store, *kafka.Sink, error) {
	s.ExactlyOnce = true
	s.Broker = s.Broker.Watched()
	cfg, err := s.Config(systemID)
	if err != nil {
		return nil, nil, err
	}
	out, producer := kafka.NewTransactional(ctx, s.Broker.SinkConfig(events))
	cfg.Producer, cfg.Settle = producer, out.Settle
	store, err := checkpointtopic.Open(ctx, cfg)
	if err != nil {
		return nil, nil, s.Broker.Explain(err)
	}
	out.Use(store.Client)
	return store, out, nil
}

// Await implements state.Store.
func (s Store) Await(ctx context.Context, done func(state.Values) bool) error {
	s.Broker = s.Broker.Watched()
	cfg, err := s.Config("")
	if err != nil {
		return err
	}
	return s.Broker.Explain(checkpointtopic.Await(ctx, cfg, done))
}

// Notes implements state.Store.
func (s Store) Notes() (state.Notes, error) {
	cfg, err := s.Config("")
	return &checkpointtopic.Notes{Config: cfg}, err
}

// Check implements state.Store. The broker has checked the topics; what remains is whether transactions work.
func (s Store) Check(ctx context.Context, systemID string, brokers finding.Broker) (found finding.Store) {
	if !brokers.Answered || brokers.Sealed {
		found.Unreadable = brokers.Name
	}
	if !brokers.Answered {
		return found
	}
	if err := s.failFast(ctx, systemID, checkpointtopic.CheckTransactions); err != nil {
		found.Fail("Kafka transactions", "walferry writes its checkpoints in transactions", err, "change the brokers' settings, and restart them")
	}
	return found
}
