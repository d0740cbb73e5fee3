package wiring

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/broker"
	filebroker "github.com/walferry/walferry/internal/broker/file"
	kafkabroker "github.com/walferry/walferry/internal/broker/kafka"
	natsbroker "github.com/walferry/walferry/internal/broker/nats"
	"github.com/walferry/walferry/internal/broker/rabbitmq"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/source/poll"
	"github.com/walferry/walferry/internal/state"
	kafkastate "github.com/walferry/walferry/internal/state/kafka"
	natsstate "github.com/walferry/walferry/internal/state/nats"
	pgstate "github.com/walferry/walferry/internal/state/postgres"
	"github.com/walferry/walferry/replication"
	"github.com/walferry/walferry/sink"
)

// This file is the only place that chooses a broker, a store and a source by the configuration. These are functions, because a method of
// Options would be public through bridge.Options.

// Broker returns where events go.
func Broker(o Options) broker.Broker {
	if o.Sink.File != "" {
		return filebroker.Broker{Path: o.Sink.File}
	}
	if o.Sink.NATS.IsSet() {
		return o.nats()
	}
	if o.Sink.RabbitMQ.IsSet() {
		return rabbitmq.Broker{Config: o.Sink.RabbitMQ}
	}
	return o.kafka()
}

// State returns where checkpoints are kept, or nil if there are none.
func State(o Options) state.Store {
	if o.State.Store == config.StorePostgres {
		return o.postgresState()
	}
	if o.Sink.NATS.IsSet() {
		return natsstate.Store{Broker: o.nats()}
	}
	if o.Checkpoint.Topic == "" {
		return nil
	}
	return o.kafkaState()
}

// Letters returns where dead letters are kept, or nil if there is no such place. Kafka keeps them when checkpoints are turned off.
func Letters(o Options) state.Letters {
	if o.State.Store == config.StorePostgres {
		return pgstate.Letters{Store: o.postgresState(), Broker: Broker(o), Database: o.Database.Name}
	}
	if o.Sink.File != "" {
		return nil
	}
	if o.Sink.NATS.IsSet() {
		return natsstate.Letters{Store: natsstate.Store{Broker: o.nats()}, Database: o.Database.Name}
	}
	return kafkastate.Letters{Store: o.kafkaState(), Topic: o.Kafka.DeadLetterTopic, Database: o.Database.Name, Slot: o.Database.StateName()}
}

// Source returns where the bridge gets its events.
func Source(o Options) source.Source {
	if o.Database.Polls() {
		return Polling(o)
	}
	return o.slot()
}

// ReadServer reads the server's identity and settings, and fails unless they allow the source.
func ReadServer(ctx context.Context, o Options, conn *pgx.Conn) (replication.Server, error) {
	if o.Database.Polls() {
		return poll.ReadServer(ctx, conn)
	}
	return replication.ReadServer(ctx, conn)
}

// NewReader returns a reader of the broker's topics, or nil if the broker cannot be read back.
func NewReader(ctx context.Context, o Options, p broker.Patience) (broker.Reader, error) {
	if b, ok := Broker(o).(broker.Readable); ok {
		return b.NewReader(ctx, p)
	}
	return nil, nil
}

// The following functions ask all brokers about an error. Each knows only its own errors.

// ClassifySink returns the class of an error of a sink or a store, and a hint for the operator. ok is false for other errors.
func ClassifySink(err error) (class sink.Class, hint string, ok bool) {
	for _, b := range []broker.Broker{filebroker.Broker{}, natsbroker.Broker{}, rabbitmq.Broker{}, kafkabroker.Broker{}} {
		if class, hint, ok = b.Classify(err); ok {
			return class, hint, true
		}
	}
	return pgstate.Classify(err)
}

// ClassifyClient is ClassifySink for an answer that any client of a broker may get.
func ClassifyClient(err error) (class sink.Class, hint string, ok bool) {
	return kafkabroker.ClassifyClient(err)
}

// IsTransient reports whether a broker's client takes err for temporary.
func IsTransient(err error) bool { return kafkabroker.IsTransient(err) }

// IsBadLogin reports whether a broker has rejected a password or a token.
func IsBadLogin(err error) bool {
	return kafkabroker.IsBadLogin(err) || natsbroker.IsBadLogin(err) || errors.Is(err, rabbitmq.ErrLogin)
}
