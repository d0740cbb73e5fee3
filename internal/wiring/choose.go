package wiring

import (
	"errors"

	"github.com/walferry/walferry/internal/broker"
	filebroker "github.com/walferry/walferry/internal/broker/file"
	kafkabroker "github.com/walferry/walferry/internal/broker/kafka"
	natsbroker "github.com/walferry/walferry/internal/broker/nats"
	"github.com/walferry/walferry/internal/broker/rabbitmq"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/state"
	kafkastate "github.com/walferry/walferry/internal/state/kafka"
	natsstate "github.com/walferry/walferry/internal/state/nats"
	pgstate "github.com/walferry/walferry/internal/state/postgres"
	"github.com/walferry/walferry/sink"
)

// broker returns where events go.
func (o Options) broker() broker.Broker {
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

// store returns where checkpoints are kept, or nil if there are none.
func (o Options) store() state.Store {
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

// letters returns where dead letters are kept, or nil if there is no such place. Kafka keeps them when checkpoints are turned off.
func (o Options) letters() state.Letters {
	if o.State.Store == config.StorePostgres {
		return pgstate.Letters{Store: o.postgresState(), Broker: o.broker(), Database: o.Database.Name}
	}
	if o.Sink.File != "" {
		return nil
	}
	if o.Sink.NATS.IsSet() {
		return natsstate.Letters{Store: natsstate.Store{Broker: o.nats()}, Database: o.Database.Name}
	}
	return kafkastate.Letters{Store: o.kafkaState(), Topic: o.Kafka.DeadLetterTopic, Database: o.Database.Name, Slot: o.Database.StateName()}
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
