// Package kafkabroker is Kafka as a broker.Broker: how its clients connect, what its errors mean, and how topics are read back.
package kafkabroker

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/rs/zerolog"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/sink"
	"github.com/walferry/walferry/sink/kafka"
	"github.com/walferry/walferry/sink/kafka/contact"
	"github.com/walferry/walferry/sink/kafka/kafkaclient"
)

// Broker implements broker.Broker and broker.Readable.
type Broker struct {
	Options
	MaxRecords int // limits the unacknowledged records of a sink
	Shared     Shared
	Clients    *Clients      // if nil, each client gets its own logger and dialer
	Topics     *kafka.Topics // what consecutive sinks know of their topics; if nil, each starts anew

	contact *contact.Record // set by Watched
}

// Traits implements broker.Broker.
func (b Broker) Traits() broker.Traits {
	return broker.Traits{Name: "Kafka (" + strings.Join(b.Kafka.Brokers, ", ") + ")", SeparatesPrefixes: true}
}

// Linger implements broker.Lingering.
func (b Broker) Linger() time.Duration { return b.Kafka.Linger }

// Open implements broker.Broker.
func (b Broker) Open(ctx context.Context, cfg broker.Config) (sink.Sink, error) {
	return b.OpenSink(ctx, b.SinkConfig(cfg))
}

// OpenSink is Open for a result of SinkConfig.
func (b Broker) OpenSink(ctx context.Context, cfg kafka.Config) (_ sink.Sink, err error) {
	b = b.Watched()
	if cfg.Client, err = b.ContactedClient(ctx); err != nil {
		return nil, err
	}
	opened, err := kafka.Open(ctx, cfg)
	if err != nil {
		return nil, b.Explain(fmt.Errorf("brokers %s: %w", strings.Join(b.Kafka.Brokers, ", "), err))
	}
	return opened, nil
}

// SinkConfig returns the configuration of a Kafka sink, without the options for connecting.
func (b Broker) SinkConfig(cfg broker.Config) kafka.Config {
	k := kafka.Config{
		Config: cfg.Config, Screen: cfg.Screen, PartitionsFrom: cfg.Like, Create: b.Creation(cfg.Created), Topics: b.Topics,
		Compression: compression(b.Kafka.Compression), Linger: b.Kafka.Linger, Partitioner: b.Kafka.Partitioner, MaxBufferedRecords: b.MaxRecords,
		MaxRequest: int(b.Kafka.MaxRequest),
	}
	k.Create.Together = cfg.Resumes
	if cfg.Using != nil {
		k.Using = func(ctx context.Context, topic, id string) error {
			return cfg.Using(ctx, broker.Identity{Name: topic, ID: id})
		}
	}
	if cfg.Failing != nil {
		k.Waiting = func(oldest *route.EventRef, committed time.Time) {
			if oldest == nil {
				cfg.Failing(nil)
				return
			}
			cfg.Failing(&broker.Failure{EventRef: *oldest, Reason: "Kafka does not acknowledge it in topic " + oldest.Topic, Committed: committed})
		}
	}
	if cfg.Acked != nil {
		k.Acknowledged = func(r *kgo.Record) {
			if id, isEvent := kafkaclient.Header(r, event.HeaderID); isEvent {
				cfg.Acked(broker.Receipt{ID: string(id), Topic: r.Topic, Partition: r.Partition, Offset: r.Offset})
			}
		}
	}
	return k
}

// Creation returns the settings for creating missing topics. If created is nil, new topics are logged.
func (b Broker) Creation(created func(topic string)) kafkaclient.Creation {
	t := b.Kafka.Topics
	return kafkaclient.Creation{Allowed: t.Create, Partitions: int32(t.Partitions), Replicas: int16(t.ReplicationFactor), Created: func(t kafkaclient.NewTopic) {
		if created != nil {
			created(t.String())
			return
		}
		level := zerolog.InfoLevel
		message := "created a missing topic"
		if t.WasDeleted {
			level = zerolog.WarnLevel
			message = "created a deleted topic again, with default settings: check its partitions, retention and cleanup.policy"
		}
		line := b.Log.WithLevel(level).Str("topic", t.Name)
		if t.Partitions > 0 { // else the brokers have not said what their default is
			line.Int32("partitions", t.Partitions)
		}
		line.Int16("replicas", t.Replicas).Msg(message)
	}}
}
