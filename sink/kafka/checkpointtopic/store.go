package checkpointtopic

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/sink/kafka/compacted"
	"github.com/walferry/walferry/sink/kafka/kafkaclient"
)

// Config says where the checkpoints of a slot are kept.
type Config struct {
	Client          []kgo.Opt // how to reach the brokers
	Topic           string    // compacted; only partition 0 is used
	Key             string    // record key of the current checkpoint; the slot's other keys begin with Key + "/"
	TransactionalID string    // opening a Store fences any earlier Store with the same ID
	Create          kafkaclient.Creation
	// Producer, if not nil, holds the options that let the store's client publish events too (exactly-once). A transaction is then always open, and
	// Write commits its events together with the checkpoint. A partitioner among the options must keep the Partition of a record, as
	// kafka.Partitioner does.
	Producer []kgo.Opt
	// Settle waits until the brokers have acknowledged the events in the open transaction. It is used only if Producer is set. If it fails, Write
	// returns its error and commits nothing.
	Settle func(context.Context) error
	// IsEvents, if not nil, reports whether earlier producers with this transactional ID may have published events to topic. In such topics, Open
	// ends the transactions that KAFKA-20734 has left hanging.
	IsEvents func(topic string) bool
	// Sharing is set by walferry, so that a process reads the topic only once. Without it, each Open, Read and Await begins at the start.
	Sharing compacted.Sharing
}

// Store implements checkpoint.Store on a compacted Kafka topic. It writes all of a slot's keys except those written through the Notes type.
type Store struct {
	Client *kgo.Client // also publishes events if Config.Producer is set; closed by Store.Close
	// TransactionVersion is the brokers' feature level transaction.version, 0 if they have none. Open reads it if Config.IsEvents is set. From level
	// 2, each transaction has an epoch of its own (KIP-890), so late requests cannot become part of the next one.
	TransactionVersion int16
	// Hung lists the partitions where Open wrote the missing commit marker of an earlier writer's transaction, as space-separated topic/partition.
	Hung string

	cfg        Config
	stop       context.CancelFunc // cancels all of Client's requests
	values     map[string][]byte  // the slot's latest values by key; nil until Open has read the topic
	last       compacted.Record   // the last record that was written, without its value
	producerID int64              // producer ID when the open transaction began; only with Config.Producer
	epoch      int16              // producer epoch when the open transaction began
	unfinished kadm.TopicsSet     // partitions with a hanging transaction that our next marker must end; see endHanging
	failed     error              // the first Write error, which all later Writes return too
}

const (
	// openTimeout limits each step of opening a Store, and the wait for a marker.
	openTimeout = 30 * time.Second
	// transactionTimeout is how long a transaction may be open before the brokers abort it.
	transactionTimeout = 60 * time.Second
	// exactlyOnceTimeout is the timeout of Kafka transactions that contain events. If a bridge dies and none takes over, read_committed consumers are
	// blocked for this long. If a broker is unresponsive for longer, the bridge's transaction is aborted.
	exactlyOnceTimeout = 30 * time.Second
	// writeMargin is how long before the transaction's timeout a Write gives up. After the timeout the brokers abort the transaction, and
	// answer as if the writer was fenced.
	writeMargin = 10 * time.Second
	// sessionKey is appended to Config.Key to form the key of the record that a Store writes when it opens.
	sessionKey = "/session"
)

// Open fences the slot's earlier writer and reads the checkpoints. It creates a missing topic or fails with *kafka.MissingTopicError; it fails with
// *hint.Error if the topic is not compacted. It writes a record and reads the topic up to that record. So it sees everything that an earlier writer
// has committed, and that writer cannot commit anything later.
func Open(ctx context.Context, cfg Config) (*Store, error) {
	s, err := open(ctx, cfg)
	if errors.Is(err, errHangingAborted) && cfg.Producer == nil { // with exactly-once, the next session retries with fresh producer options
		s, err = open(ctx, cfg)
	}
	return s, err
}

func open(ctx context.Context, cfg Config) (*Store, error) {
	alive, stop := context.WithCancel(context.WithoutCancel(ctx))
	client, err := cfg.newClient(alive, slices.Concat([]kgo.Opt{kgo.RecordPartitioner(kgo.ManualPartitioner())}, cfg.Producer, []kgo.Opt{
		kgo.TransactionalID(cfg.TransactionalID),
		kgo.TransactionTimeout(cfg.timeout()),
		kgo.AlwaysRetryEOF(), // a broker that shuts down closes new connections
	})...)
	if err != nil {
		stop()
		return nil, err
	}
	s := &Store{cfg: cfg, Client: client, stop: stop}
	if err := s.open(ctx); err != nil {
		s.Close()
		return nil, err
	}
	return s, nil
}

func (s *Store) open(ctx context.Context) (err error) {
	if err := limited(ctx, s.stop, s.fence); err != nil {
		return err
	}
	s.values, err = s.cfg.readThrough(ctx, s.last)
	if err != nil || s.cfg.Producer == nil {
		return err
	}
	return limited(ctx, s.stop, func(ctx context.Context) error { return s.writeError(ctx, s.begin(ctx)) })
}

// fence writes the first record of the Store, after which no earlier writer can commit.
func (s *Store) fence(ctx context.Context) error {
	// s.Client would retry wrong TLS or SASL settings until the timeout, so another client makes the first contact.
	err := s.cfg.with(ctx, s.cfg.prepare)
	if err == nil && s.cfg.IsEvents != nil {
		err = s.endHanging(ctx)
	}
	if err == nil {
		err = s.cfg.unsupported(s.write(ctx, map[string][]byte{s.cfg.Key + sessionKey: opened()}))
	}
	return err
}

// limited calls step with a context that expires after openTimeout. If that context ends during the step, it calls stop, which must end the
// step's client: see kafka.NewClient.
func limited(ctx context.Context, stop func(), step func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, openTimeout)
	defer cancel()
	defer context.AfterFunc(ctx, stop)()
	return kafkaclient.WithCause(ctx, step(ctx))
}

// opened returns the value of the record that a Store writes when it opens: the current time, as JSON.
func opened() []byte { return fmt.Appendf(nil, `{"opened":%q}`, time.Now().UTC().Format(time.RFC3339)) }

// Values implements checkpoint.Store.
func (s *Store) Values() map[string][]byte { return s.values }

// Write implements checkpoint.Store. Besides a takeover by another instance, ErrFenced has two possible causes. Either the writer was paused for
// longer than the transaction's timeout, or its transactional ID has expired (transactional.id.expiration.ms, 7 days by default).
func (s *Store) Write(ctx context.Context, values map[string][]byte) error {
	for key := range values {
		if !s.cfg.ours(key) {
			return fmt.Errorf("write checkpoints to topic %q: a key is not %q and does not begin with it and a slash", s.cfg.Topic, s.cfg.Key)
		}
	}
	if s.failed == nil {
		limit := s.cfg.timeout() - writeMargin
		ctx, cancel := context.WithTimeoutCause(ctx, limit, fmt.Errorf("%w for %s", checkpoint.ErrUnanswered, limit))
		defer cancel()
		s.failed = s.write(ctx, values)
	}
	if s.failed == nil {
		maps.Copy(s.values, values)
		maps.DeleteFunc(s.values, func(_ string, value []byte) bool { return value == nil })
	}
	return s.failed
}

// Close implements checkpoint.Store. If it leaves a transaction open, the next Store aborts it, or the brokers do after its timeout.
func (s *Store) Close() {
	s.stop() // cancel first, or closing the client would wait for the brokers
	s.Client.Close()
}

// write writes values in one transaction.
func (s *Store) write(ctx context.Context, values map[string][]byte) error {
	defer context.AfterFunc(ctx, s.stop)()
	if err := s.produce(ctx, values); err != nil {
		return s.writeError(ctx, err)
	}
	if s.hasEvents() {
		if err := s.cfg.Settle(ctx); err != nil {
			return kafkaclient.WithCause(ctx, err)
		}
	}
	// The client may send records to a new topic before it has stored the topic's partitions (storePartitionsUpdate of franz-go 1.22.5).
	// EndTransaction would not see these records: it would abort the transaction and return nil. AbortBufferedRecords waits for the lock of
	// that update. It aborts nothing, because no record is buffered any more.
	err := s.Client.AbortBufferedRecords(ctx)
	if err == nil && s.hasEvents() {
		err = s.sameProducer(ctx)
	}
	if err == nil {
		err = s.Client.EndTransaction(ctx, kgo.TryCommit)
	}
	if err == nil && s.hasEvents() {
		err = s.begin(ctx)
	}
	return s.writeError(ctx, err)
}

// produce writes values in a transaction and leaves it open.
func (s *Store) produce(ctx context.Context, values map[string][]byte) error {
	// The first call of ProducerID fences older writers. Call it explicitly, because BeginTransaction would ignore some of its errors.
	if _, _, err := s.Client.ProducerID(ctx); err != nil {
		return err
	}
	if !s.hasEvents() { // with exactly-once, a transaction is already open
		if err := s.Client.BeginTransaction(); err != nil {
			return err
		}
	}
	var failed error
	for key, value := range values {
		s.Client.Produce(ctx, &kgo.Record{Topic: s.cfg.Topic, Key: []byte(key), Value: value}, func(r *kgo.Record, err error) {
			failed = cmp.Or(failed, err)
			s.last = compacted.Record{Key: key, Offset: r.Offset, Producer: r.ProducerID}
		})
	}
	// Flush does not wait for a record that the client has refused because ctx had ended.
	if err := cmp.Or(s.Client.Flush(ctx), ctx.Err()); err != nil {
		return err
	}
	if failed == nil && s.unfinished != nil {
		failed, s.unfinished = s.join(ctx, s.unfinished), nil
	}
	return failed
}

// writeError wraps err with the topic name, and with checkpoint.ErrFenced if the brokers have fenced the producer. It returns nil if err is nil.
func (s *Store) writeError(ctx context.Context, err error) error {
	if err == nil {
		return nil
	}
	if errors.Is(err, kerr.InvalidProducerEpoch) || errors.Is(err, kerr.ProducerFenced) || errors.Is(err, kerr.InvalidProducerIDMapping) {
		return fmt.Errorf("write checkpoints to topic %q: %w, or the brokers have forgotten transactional ID %q: %w", s.cfg.Topic, checkpoint.ErrFenced, s.cfg.TransactionalID, err)
	}
	return kafkaclient.WithCause(ctx, fmt.Errorf("write checkpoints to topic %q: %w", s.cfg.Topic, err))
}

// hasEvents reports whether the store keeps a Kafka transaction open for events. It does if Config.Producer is set and the topic has been read.
func (s *Store) hasEvents() bool { return s.values != nil && s.cfg.Producer != nil }

// begin starts a Kafka transaction for events, and remembers the producer ID and epoch.
func (s *Store) begin(ctx context.Context) (err error) {
	if err := s.Client.BeginTransaction(); err != nil {
		return err
	}
	s.producerID, s.epoch, err = s.Client.ProducerID(ctx)
	return err
}

// sameProducer fails if the producer ID or epoch has changed during the transaction, which means that the brokers aborted its earlier records.
// EndTransaction would commit the later ones all the same.
func (s *Store) sameProducer(ctx context.Context) error {
	id, epoch, err := s.Client.ProducerID(ctx)
	if err == nil && (id != s.producerID || epoch != s.epoch) {
		err = fmt.Errorf("the producer has changed from %d, epoch %d, to %d, epoch %d, in the middle of a transaction: %w", s.producerID, s.epoch, id, epoch, kerr.TransactionAbortable)
	}
	return err
}

// with calls f with a temporary Kafka client and a context that expires after openTimeout.
func (cfg Config) with(ctx context.Context, f func(context.Context, *kgo.Client) error) error {
	ctx, cancel := context.WithTimeout(ctx, openTimeout)
	defer cancel()
	client, err := cfg.newClient(ctx)
	if err != nil {
		return err
	}
	defer client.Close()
	return kafkaclient.WithCause(ctx, f(ctx, client))
}

// newClient returns a Kafka client for the checkpoint topic. The client stops when ctx ends.
func (cfg Config) newClient(ctx context.Context, opts ...kgo.Opt) (*kgo.Client, error) {
	plain := []kgo.Opt{kgo.ProducerBatchCompression(kgo.NoCompression())} // checkpoints are small, and some services refuse kgo's default, snappy
	return kafkaclient.NewClient(ctx, slices.Concat(plain, cfg.Client, opts)...)
}

// timeout returns how long a transaction may be open.
func (cfg Config) timeout() time.Duration {
	if cfg.Producer != nil {
		return exactlyOnceTimeout
	}
	return transactionTimeout
}

// ours reports whether a key belongs to the slot's checkpoints.
func (cfg Config) ours(key string) bool {
	if cfg.Key == "" {
		return compacted.IsCheckpoint(key)
	}
	return key == cfg.Key || strings.HasPrefix(key, cfg.Key+"/") && key != cfg.Key+sessionKey
}
