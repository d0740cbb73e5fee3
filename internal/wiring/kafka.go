package wiring

import (
	"context"
	"sync/atomic"

	"github.com/walferry/walferry/checkpoint/kafkastore"
	"github.com/walferry/walferry/internal/broker"
	kafkabroker "github.com/walferry/walferry/internal/broker/kafka"
	kafkastate "github.com/walferry/walferry/internal/state/kafka"
	"github.com/walferry/walferry/sink"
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
		Broker: o.kafka(), Topic: o.Checkpoint.Topic, Key: o.CheckpointKey(), ExactlyOnce: o.ExactlyOnce, Fetch: o.checkpointFetch(),
		Events: func() []string { return TopicPatterns(o) },
	}
}

// Shared returns a copy of o whose Kafka clients share one logger and one dialer, which remembers the reachable broker addresses.
func (o Options) Shared() Options {
	o.clients, o.blocked = kafkabroker.NewClients(o.kafka().Options), new(atomic.Pointer[blockage])
	return o
}

// Audited returns a copy of o whose Kafka sinks note in topics what the brokers have acknowledged.
func Audited(o Options, topics *kafkasink.Topics) Options {
	o.topics = topics
	return o
}

// WhyUnacknowledged returns why the brokers are not acknowledging records, or "" if that is unknown. Call it regularly. While stalled is true,
// the Kafka client's log is watched for a reason, which a later call returns. o must come from Shared.
func (o Options) WhyUnacknowledged(stalled bool) string { return o.clients.WhyUnacknowledged(stalled) }

// The following methods are public through bridge.Options. walferry itself asks Broker and State.

// KafkaClient returns the kgo options for connecting to the brokers. Secrets are reread for each connection, because they may be rotated.
func (o Options) KafkaClient() (kafkabroker.ClientOptions, error) { return o.kafka().Client() }

// SinkConfig returns the Kafka sink's configuration. The caller adds the connection options and any state shared between sinks.
func (o Options) SinkConfig() kafkasink.Config { return o.kafka().SinkConfig(Publishing(o)) }

// TableSinkConfig is like SinkConfig, but for rows read from the outbox tables instead of the WAL. Their Kafka records have no position header, and
// get a header that marks them as read from a table.
func (o Options) TableSinkConfig() kafkasink.Config { return o.kafka().SinkConfig(PublishingRows(o)) }

// OpenSink opens the configured sink with freshly read secrets. Sinks other than Kafka use only cfg.Config.
func (o Options) OpenSink(ctx context.Context, cfg kafkasink.Config) (sink.Sink, error) {
	if k, ok := Broker(o).(kafkabroker.Broker); ok {
		return k.OpenSink(ctx, cfg)
	}
	return Broker(o).Open(ctx, broker.Config{Config: cfg.Config})
}

// Checkpoints returns the configuration of the database's checkpoint store in Kafka. systemID, the Postgres system identifier, may be empty unless
// a Store is opened.
func (o Options) Checkpoints(systemID string) (kafkastore.Config, error) {
	return o.kafkaState().Config(systemID)
}
