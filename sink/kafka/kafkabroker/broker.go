// Package kafkabroker is Kafka as a broker.Broker: how its clients connect, what its errors mean, and how topics are read back.
package kafkabroker

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/rs/zerolog"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/sink"
	"github.com/walferry/walferry/sink/kafka"
	"github.com/walferry/walferry/sink/kafka/compacted"
	"github.com/walferry/walferry/sink/kafka/consumers"
	"github.com/walferry/walferry/sink/kafka/contact"
	"github.com/walferry/walferry/sink/kafka/kafkachecks"
	"github.com/walferry/walferry/sink/kafka/kafkaclient"
	"github.com/walferry/walferry/sink/kafka/seeds"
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

// Check implements broker.Checked.
func (b Broker) Check(ctx context.Context, cfg *config.Config, topics []string) finding.Broker {
	b = b.Watched()
	sharing := b.Sharing(config.Names(cfg.Databases))
	return kafkachecks.Run(ctx, kafkachecks.Options{Config: cfg, Topics: topics, Client: b.Client, Explain: b.Explain, Create: b.Creation(nil), Sharing: sharing})
}

// contactTimeout limits the first contact of ContactedClient.
const contactTimeout = 30 * time.Second

// Watched returns a copy of b that can Explain the errors of its clients.
func (b Broker) Watched() Broker {
	if b.contact == nil {
		b.contact = b.Shared.contacts.Of(b.Kafka, b.Sharing(nil).Access)
	}
	return b
}

// Explain returns a failed first contact as a *hint.ContactError, and any other error as it is. b must come from Watched.
func (b Broker) Explain(err error) error {
	err = b.contact.Explain(err)
	if match.Of[*AdvertisedError](err) && !match.Of[*hint.ContactError](err) { // other brokers answer
		return hint.Contact(contact.CheckAdvertised, err)
	}
	return err
}

// ContactedClient is Client for a caller whose errors do not pass Explain. In a command that has not reached the brokers yet, it does that first.
func (b Broker) ContactedClient(ctx context.Context) (ClientOptions, error) {
	b = b.Watched()
	opts, err := b.Client()
	belongsToBridge := b.Clients != nil
	if err != nil || belongsToBridge || b.contact.Made() {
		return opts, err
	}
	ctx, cancel := context.WithTimeout(ctx, contactTimeout)
	defer cancel()
	if err := reachAnyBroker(ctx, opts); err != nil {
		return nil, b.Explain(fmt.Errorf("connect to Kafka: %w", kafkaclient.WithCause(ctx, err)))
	}
	return opts, nil
}

// reachAnyBroker returns nil as soon as a broker answers at its advertised address.
func reachAnyBroker(ctx context.Context, opts ClientOptions) error {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	client, err := kafkaclient.NewClient(ctx, opts...)
	if err != nil {
		return err
	}
	defer client.Close()
	defer stop() // cancel first, or closing the client would wait for the other brokers
	if err := kafkaclient.Greet(ctx, client); err != nil {
		return err
	}
	brokers := client.DiscoveredBrokers()
	results := make(chan error, len(brokers))
	for _, broker := range brokers {
		go func() { results <- kafkaclient.Greet(ctx, retrying{broker}) }()
	}
	for range brokers {
		if err = <-results; err == nil {
			break
		}
	}
	return err
}

// retrying repeats a request whose connection breaks.
type retrying struct{ *kgo.Broker }

func (r retrying) Request(ctx context.Context, request kmsg.Request) (kmsg.Response, error) {
	return r.RetriableRequest(ctx, request)
}

// afterContact is the logger of a command. It is silent during the first contact, whose error says more than the client's warnings.
type afterContact struct {
	kgo.Logger
	contact *contact.Record
}

func (l afterContact) Level() kgo.LogLevel {
	if !l.contact.Made() {
		return kgo.LogLevelNone
	}
	return l.Logger.Level()
}

// LetterPlace implements broker.Consumed.
func (Broker) LetterPlace() string { return "topic" }

// ListLetters implements broker.Consumed.
func (b Broker) ListLetters(ctx context.Context, topic string, visit func(broker.Letter) error) (deleted int64, err error) {
	c, err := b.consumers(ctx)
	if err != nil {
		return 0, err
	}
	return c.List(ctx, topic, visit)
}

// ReplayLetters implements broker.Consumed.
func (b Broker) ReplayLetters(ctx context.Context, topic, group string, expired func(broker.Letter)) (broker.Replayed, error) {
	c, err := b.consumers(ctx)
	if err != nil {
		return broker.Replayed{}, err
	}
	return c.Replay(ctx, topic, group, expired)
}

func (b Broker) consumers(ctx context.Context) (consumers.Cluster, error) {
	opts, err := b.ContactedClient(ctx)
	cfg := b.SinkConfig(broker.Config{})
	return consumers.Cluster{Client: append(opts, cfg.Compression), Create: cfg.Create, MaxRequest: cfg.MaxRequest}, err
}

// MayPublish implements broker.Authorizing.
func (b Broker) MayPublish(ctx context.Context, _ string, topics []string) (unchecked string, err error) {
	b = b.Watched()
	return "", b.Explain(b.mayWrite(ctx, topics))
}

func (b Broker) mayWrite(ctx context.Context, topics []string) error {
	options, err := b.Client()
	if err != nil || len(topics) == 0 { // a request without topics would ask for all
		return err
	}
	client, err := kafkaclient.NewClient(ctx, options...)
	if err != nil {
		return err
	}
	defer client.Close()
	request := kmsg.NewPtrMetadataRequest()
	request.IncludeTopicAuthorizedOperations = true
	for _, name := range topics {
		request.Topics = append(request.Topics, kmsg.MetadataRequestTopic{Topic: &name})
	}
	response, err := request.RequestWith(ctx, client)
	if err != nil {
		return fmt.Errorf("look up the permissions on topics: %w", err)
	}
	create := b.Creation(nil)
	create.DryRun = true
	for _, t := range response.Topics {
		allowed := t.AuthorizedOperations // not positive if the broker does not tell
		switch {
		case t.Topic == nil:
		case t.ErrorCode == kerr.UnknownTopicOrPartition.Code:
			if _, err := kafkaclient.EnsureTopic(ctx, client, kafkaclient.NewTopic{Name: *t.Topic, Partitions: create.Partitions}, create); err != nil {
				return err
			}
		case t.ErrorCode == kerr.TopicAuthorizationFailed.Code, allowed > 0 && allowed&(1<<kmsg.ACLOperationWrite) == 0:
			return hint.Errorf("grant the client WRITE on it", "the client is not authorized to write to topic %q", *t.Topic)
		}
	}
	return nil
}

// Unreadable implements broker.ReadAuthorizing.
func (b Broker) Unreadable(ctx context.Context, patterns []string) ([]string, error) {
	options, err := b.Client()
	if err != nil {
		return nil, err
	}
	client, err := kafkaclient.NewClient(ctx, options...)
	if err != nil {
		return nil, err
	}
	defer client.Close()
	return kafkachecks.Unreadable(ctx, client, patterns)
}

// Client returns the options for connecting to the brokers. Secrets are reread for each connection, because they may be rotated.
func (b Broker) Client() (ClientOptions, error) {
	c := b.Clients
	if c == nil {
		c = newCommandClients(b.Options)
	}
	opts := []kgo.Opt{kgo.ClientID(b.Kafka.ClientID), kgo.WithLogger(c.log), kgo.WithHooks(c.log)}
	if c.command {
		opts = append(opts, kgo.AlwaysRetryEOF(), kgo.RetryTimeoutFn(commandRetryTimeout))
	}
	if limit := int32(b.Kafka.MaxRequest); limit > 0 {
		opts = append(opts, kgo.BrokerMaxWriteBytes(limit), kgo.ProducerBatchMaxBytes(min(limit, defaultBatch)))
	}
	if b.Kafka.RequestTimeout > 0 {
		opts = append(opts, kgo.ProduceRequestTimeout(b.Kafka.RequestTimeout))
	}
	if _, err := b.Kafka.TLS.Load(); err != nil {
		return nil, &config.SecretsError{Err: err}
	}
	if _, _, _, err := b.Kafka.SASL.Load(); err != nil {
		return nil, &config.SecretsError{Err: err}
	}
	dial := c.dialer.dialer(b.Kafka.TLS.Load)
	if b.contact != nil && !b.contact.Made() {
		dial = b.contact.Watch(dial)
		opts = append(opts, kgo.WithHooks(b.contact))
		if c.command {
			opts = append(opts, kgo.WithLogger(afterContact{c.log, b.contact}))
		}
	}
	seedOpts, dial := seeds.Options(b.Kafka.Brokers, dial, b.Shared.probes)
	if c.sasl != nil {
		dial = c.throttle.pace(dial) // around the seeds' dialer, which would take the pause for the silence of the broker
	}
	opts = append(opts, seedOpts...)
	return append(opts, kgo.Dialer(dial), kgo.SASL(c.sasl...)), nil
}

// Sharing lets all who have the same brokers and the same login share a reader of the checkpoint topic. names are the databases of the process.
func (b Broker) Sharing(names []string) compacted.Sharing {
	k := b.Kafka
	brokers := slices.Sorted(slices.Values(k.Brokers))
	secrets := []string{k.SASL.Password.Reveal(), k.SASL.OAuth.ClientSecret.Reveal()}
	access := sha256.Sum256(fmt.Appendf(nil, "%q %#v %#v %q", brokers, k.TLS, k.SASL, secrets))
	return compacted.Sharing{Readers: b.Shared.readers, Access: string(access[:]), Names: names}
}

// FailFast calls do for a command that a person waits for. If the brokers advertise an unreachable address, it fails with an *AdvertisedError.
// Without this, the Kafka client would retry for half a minute. A Broker with Clients belongs to a bridge, which does retry.
// The error has passed Explain.
func (b Broker) FailFast(ctx context.Context, do func(context.Context, Broker) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	if b.Clients == nil {
		b.Clients = newCommandClients(b.Options)
		b.Clients.dialer.unreachable = cancel
	}
	b = b.Watched()
	err := do(ctx, b)
	if e, ok := errors.AsType[*AdvertisedError](context.Cause(ctx)); ok && err != nil {
		err = e
	}
	return b.Explain(err)
}

// Classify implements broker.Broker.
func (Broker) Classify(err error) (class sink.Class, hint string, ok bool) {
	if class, hint, ok = kafka.Classify(err); !ok && errors.Is(err, kerr.TopicAuthorizationFailed) {
		return ClassifyClient(err)
	}
	return class, hint, ok
}

// NewReader implements broker.Readable.
func (b Broker) NewReader(ctx context.Context, p broker.Patience) (broker.Reader, error) {
	opts, err := b.ContactedClient(ctx)
	if err != nil {
		return nil, err
	}
	o := kafkaclient.ReaderOptions{Timeout: p.Timeout, Samples: p.Samples}
	if p.Say != nil {
		o.Waits = func(topic string, partition int32, offset int64) {
			p.Say(fmt.Sprintf("waiting for an open transaction in partition %d of topic %s, from offset %d on. "+
				"If it does not end: kafka-transactions.sh --bootstrap-server <broker> find-hanging --topic %[2]s", partition, topic, offset))
		}
	}
	partitioner := kafkaclient.Partitioner(b.Kafka.Partitioner)
	opts = append(opts, kgo.RecordPartitioner(partitioner), kgo.ProducerBatchMaxBytes(int32(b.Kafka.MaxRecord)+kafka.BatchOverhead)) // for Repeat
	r, err := kafkaclient.NewReader(ctx, opts, o)
	if err != nil {
		return nil, err
	}
	return &reader{Reader: r, partitioner: partitioner.ForTopic("")}, nil
}

// Acknowledged implements broker.Readable.
func (Broker) Acknowledged(name string, end []byte) (topics []broker.Identity) {
	var saved kafkaclient.SavedEnds
	if json.Unmarshal(end, &saved) != nil {
		return nil
	}
	for _, id := range saved.Former {
		topics = append(topics, broker.Identity{Name: name, ID: id})
	}
	if saved.HasEvents() && saved.ID != "" {
		topics = append(topics, broker.Identity{Name: name, ID: saved.ID})
	}
	return topics
}
