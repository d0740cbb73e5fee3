package wiring

import (
	"context"

	"github.com/walferry/walferry/internal/config"
	kafkabroker "github.com/walferry/walferry/internal/impl/broker/kafka"
	kafkastate "github.com/walferry/walferry/internal/impl/state/kafka"
	"github.com/walferry/walferry/internal/lib/pghosts"
	kafkasink "github.com/walferry/walferry/sink/kafka"
)

func (o Options) kafka() kafkabroker.Broker {
	return kafkabroker.Broker{
		Options:    kafkabroker.Options{Kafka: o.Kafka, Log: o.Log, Dial: o.Dial},
		MaxRecords: o.Limits().Records, Clients: o.clients, Topics: o.topics,
	}
}

func (o Options) kafkaState() kafkastate.Store {
	return kafkastate.Store{
		Broker: o.kafka(), Topic: o.Checkpoint.Topic, Key: o.CheckpointKey(), ExactlyOnce: o.ExactlyOnce, Names: config.Names(o.rest.Entries),
		Events: o.settings().TopicPatterns,
	}
}

// ShareReaders returns the context for all work of a process, in which each checkpoint topic is read only once, and connections
// share what they know of silent addresses. end closes the readers. If ctx is already such a context, it changes nothing.
func ShareReaders(ctx context.Context) (_ context.Context, end func()) {
	return kafkastate.ShareReaders(pghosts.Share(ctx))
}

// Shared returns a copy of o whose Kafka clients share one logger and one dialer, which remembers the reachable broker addresses.
func (o Options) Shared() Options {
	o.clients = kafkabroker.NewClients(o.kafka().Options)
	return o
}

// WithTopics returns a copy of o whose Kafka sinks note in topics what the brokers have acknowledged.
func WithTopics(o Options, topics *kafkasink.Topics) Options {
	o.topics = topics
	return o
}

// WhyUnacknowledged returns why the brokers are not acknowledging records, or "" if that is unknown. Call it regularly. While stalled is true,
// the Kafka client's log is watched for a reason, which a later call returns. o must come from Shared.
func (o Options) WhyUnacknowledged(stalled bool) string { return o.clients.WhyUnacknowledged(stalled) }
