package kafkabroker

import (
	"context"
	"net"
	"time"

	"github.com/rs/zerolog"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/config/awsiam"
	"github.com/walferry/walferry/sink/kafka"
	"github.com/walferry/walferry/sink/kafka/compacted"
	"github.com/walferry/walferry/sink/kafka/contact"
	"github.com/walferry/walferry/sink/kafka/seeds"
)

// Options say how to reach the brokers.
type Options struct {
	Kafka config.Kafka
	Log   zerolog.Logger
	Dial  func(ctx context.Context, network, addr string) (net.Conn, error) // nil: over TCP
}

// Shared is what all Kafka clients of a process share: one reader of each checkpoint topic, which addresses are silent, and which
// have answered. With the zero value, each client finds that out for itself.
type Shared struct {
	readers   *compacted.Readers
	probes    *seeds.Probes
	contacts  *contact.Records
	endProbes context.CancelFunc
}

// NewShared returns a Shared, which the caller closes.
func NewShared() Shared {
	alive, end := context.WithCancel(context.Background()) //nolint:forbidigo // probes outlast their callers, until Close
	return Shared{readers: compacted.NewReaders(), probes: seeds.NewProbes(alive), contacts: new(contact.Records), endProbes: end}
}

// Close ends the readers and the probes of a result of NewShared.
func (s Shared) Close() {
	s.readers.Close()
	s.endProbes()
}

// Clients holds the state that all Kafka clients of one bridge share. It outlives them, because each session creates new clients.
type Clients struct {
	log      *kafkaLogger
	dialer   *brokerDialer
	throttle throttle
	sasl     []sasl.Mechanism // OAUTHBEARER keeps its token

	command bool // they belong to a command, which has no next session
}

// NewClients returns one logger and one dialer, which remembers the reachable broker addresses.
func NewClients(o Options) *Clients {
	return &Clients{log: newKafkaLogger(o.Log), dialer: newBrokerDialer(o), sasl: mechanisms(o.Kafka.SASL)}
}

func newCommandClients(o Options) *Clients {
	c := NewClients(o)
	c.command = true
	return c
}

// commandRetryTimeout returns how long a command repeats a request. A broker that restarts closes new connections, but so does one that
// wants TLS or SASL. Each client first asks for metadata, so that request decides how long a person waits to learn of a wrong setting.
func commandRetryTimeout(request int16) time.Duration {
	if kmsg.Key(request) == kmsg.Metadata {
		return 15 * time.Second
	}
	return 30 * time.Second // kgo's default
}

// WhyUnacknowledged returns why the brokers are not acknowledging records, or "" if that is unknown. Call it regularly. While stalled is true,
// the Kafka client's log is watched for a reason, which a later call returns.
func (c *Clients) WhyUnacknowledged(stalled bool) string { return c.log.why(stalled) }

// ClientOptions configure a Kafka client.
type ClientOptions = []kgo.Opt

// defaultBatch is kgo's limit for a batch. kgo refuses it if requests must be smaller.
const defaultBatch = 1_000_012

func compression(name string) kgo.Opt {
	if name == "lz4" {
		return kafka.LZ4()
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
			err = &config.SecretsError{Err: err}
		}
		return scram.Auth{User: user, Pass: password}, err
	}
	switch s.Mechanism {
	case config.OAuthBearer:
		return []sasl.Mechanism{newBearer(s.OAuth)}
	case config.MSKIAM:
		return []sasl.Mechanism{msk{&awsiam.Login{Region: s.AWSRegion}}}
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
