package wiring

import (
	"context"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/walferry/walferry/event"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/kafka"
	"github.com/walferry/walferry/route"
	"github.com/walferry/walferry/sink"
	kafkasink "github.com/walferry/walferry/sink/kafka"
)

// clients holds the state that all Kafka clients of one bridge share. It outlives them, because each session creates new clients.
type clients struct {
	log    *kafkaLogger
	dialer *brokerDialer
	sasl   []sasl.Mechanism // OAUTHBEARER keeps its token
}

// Shared returns a copy of o whose Kafka clients share one logger and one dialer, which remembers the reachable broker addresses.
func (o Options) Shared() Options {
	o.clients = &clients{newKafkaLogger(o.Log), newBrokerDialer(o), mechanisms(o.Kafka.SASL)}
	return o
}

// WhyUnacknowledged returns why the brokers are not acknowledging records, or "" if that is unknown. Call it regularly. While stalled is true,
// the Kafka client's log is watched for a reason, which a later call returns. o must come from Shared.
func (o Options) WhyUnacknowledged(stalled bool) string { return o.clients.log.why(stalled) }

// SinkConfig returns the Kafka sink's configuration. The caller adds the connection options and any state shared between sinks.
func (o Options) SinkConfig() kafkasink.Config {
	k, limits := o.Kafka, o.Limits()
	return kafkasink.Config{
		Config:      sink.Config{Route: o.RouteConfig(), MaxBuffered: limits.Buffered},
		Compression: compression(k.Compression), Linger: k.Linger, MaxBufferedRecords: limits.Records, Create: o.creation(),
		Partitioner: k.Partitioner,
		Screen:      slices.ContainsFunc(o.Database.Sources(), func(r *config.Routing) bool { return r.Policy(route.Refused) == config.DeadLetter }),
	}
}

// creation returns the settings for creating missing topics.
func (o Options) creation() kafka.Creation {
	t := o.Kafka.Topics
	return kafka.Creation{Allowed: t.Create, Partitions: int32(t.Partitions), Replicas: int16(t.ReplicationFactor), Created: func(t kafka.NewTopic) {
		o.Log.Info().Str("topic", t.Name).Int32("partitions", t.Partitions).Int16("replicas", t.Replicas).Msg("created a missing topic")
	}}
}

// TableSinkConfig is like SinkConfig, but for rows read from the outbox tables instead of the WAL. Their Kafka records have no position header, and
// get a header that marks them as read from a table.
func (o Options) TableSinkConfig() kafkasink.Config {
	cfg := o.SinkConfig()
	cfg.Route.PositionHeader, cfg.Route.Headers = "", []route.Header{{Key: event.HeaderSource, Value: []byte(event.SourceTable)}}
	return cfg
}

// KafkaClient returns the kgo options for connecting to the brokers. Secrets are reread for each connection, because they may be rotated.
func (o Options) KafkaClient() ([]kgo.Opt, error) {
	if o.clients == nil {
		o = o.Shared()
	}
	log, dialer := o.clients.log, o.clients.dialer
	opts := []kgo.Opt{kgo.SeedBrokers(o.Kafka.Brokers...), kgo.ClientID(o.Kafka.ClientID), kgo.WithLogger(log), kgo.WithHooks(log)}
	if _, err := o.Kafka.TLS.Load(); err != nil {
		return nil, &SecretsError{err}
	}
	if _, _, _, err := o.Kafka.SASL.Load(); err != nil {
		return nil, &SecretsError{err}
	}
	return append(opts, kgo.Dialer(dialer.dialer(o.Kafka.TLS.Load)), kgo.SASL(o.clients.sasl...)), nil
}

func compression(name string) kgo.Opt {
	if name == "lz4" {
		return kafkasink.LZ4()
	}
	return kgo.ProducerBatchCompression(map[string]kgo.CompressionCodec{
		"none": kgo.NoCompression(), "gzip": kgo.GzipCompression(), "snappy": kgo.SnappyCompression(), "zstd": kgo.ZstdCompression(),
	}[name])
}

// mechanisms returns the configured SASL mechanism, or nil if SASL is off. The credentials are reread for each connection.
func mechanisms(s config.SASL) []sasl.Mechanism {
	load := func(context.Context) (scram.Auth, error) {
		_, user, password, err := s.Load()
		if err != nil {
			err = &SecretsError{err}
		}
		return scram.Auth{User: user, Pass: password}, err
	}
	switch s.Mechanism {
	case config.OAuthBearer:
		return []sasl.Mechanism{&bearer{OAuth: s.OAuth}}
	case "PLAIN":
		return []sasl.Mechanism{plain.Plain(func(ctx context.Context) (plain.Auth, error) {
			auth, err := load(ctx)
			return plain.Auth{User: auth.User, Pass: auth.Pass}, err
		})}
	case "SCRAM-SHA-256":
		return []sasl.Mechanism{scram.Sha256(load)}
	case "SCRAM-SHA-512":
		return []sasl.Mechanism{scram.Sha512(load)}
	}
	return nil
}
