package consume

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"regexp"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// Handler handles one record. nil says that it is finished. After any other result the record is handled again, and later records of its key
// wait: see [Permanent], [RetryAfter] and [Unavailable] for exceptions.
//
// A record from a retry topic, or a replayed dead letter, has its original topic, partition, offset and timestamp.
//
// The context ends only if the handler takes too long: see [ErrRevoked], [ErrDraining] and [ErrTimeout]. Do not keep the record, and do not
// finish its work in another goroutine after the return. A panic counts as an error. A handler may change its record: each attempt, and a dead
// letter, has the record as it was fetched.
//
// The value may be an envelope, or the reference of a claim check. [Read] and [Router] tell them from data.
type Handler func(ctx context.Context, r *kgo.Record) error

// BatchHandler is a [Handler] for several records of one partition, those of a key in order. nil says that all are finished, and an error
// that none is. Then they come again in smaller batches. Only a record that fails alone uses up an attempt.
type BatchHandler func(ctx context.Context, records []*kgo.Record) error

// Config says what a [Consumer] reads, and how. Group and Topics are required. Durations and numbers have the default named here if they are 0.
type Config struct {
	// Group is the consumer group. Its committed offsets say where to continue. Consumers with different Topics or handlers need different groups.
	Group string

	// Topics are the topics to read. A new group begins with their oldest records.
	Topics []string

	// Concurrency is how many handlers run at the same time, each with another key. If they use a pool of connections, make the pool
	// larger than this. Default: 100.
	Concurrency int

	// BatchSize is the most records that a [BatchHandler] gets at a time. It gets what has arrived, and never waits for more. Default: 100.
	BatchSize int

	// MaxRecords and MaxBytes limit what the consumer holds in memory of each partition. Records of keys that wait for another attempt have
	// one half, all others the other half. If a half is full, the consumer fetches no more of the partition until there is room. Up to one
	// fetch more may arrive. Defaults: 20,000 and 16 MiB.
	MaxRecords, MaxBytes int

	// MinBackoff and MaxBackoff are the pauses before a record is handled again, the first and the longest. The pause doubles each time,
	// and varies by a quarter. Defaults: 100 ms and 1 minute.
	MinBackoff, MaxBackoff time.Duration

	// Attempts is how often a record is tried in place, while its key waits. Then it moves to the first retry topic, or else to DeadLetters.
	// An error that is [Unavailable] does not count. The count begins again when the partition moves or the service
	// restarts. Default: no limit, or 1 with RetryDelays.
	Attempts int

	// RetryDelays turns on retry topics, and gives up the order of a key: later records do not wait for one that is in a retry topic.
	//
	// Each delay has a topic, which must exist: GROUP.retry.1, GROUP.retry.2, and so on. A record waits there for the delay and gets one
	// attempt. After the last topic it becomes a dead letter. Without DeadLetters, or if the next topic rejects it, it is retried in place.
	// Shorten the list only when the group has no lag in the last topic.
	RetryDelays []time.Duration

	// DeadLetters is the topic for records that the consumer gives up, after all attempts or a [Permanent] error. It must exist. If the
	// record cannot be written there, it keeps its place, and the consumer tries again. Empty: no record is ever given up.
	//
	// With DeadLetters the consumer also reads the topic GROUP.replay, to which `walferry dlq replay` sends them.
	DeadLetters string

	// Timeout ends the context of a handler. The result of the handler still decides. Default: none.
	Timeout time.Duration

	// DrainTimeout is how long a rebalance and the end of Run wait for running handlers before their contexts end. The group waits as well.
	// Default: 30 s.
	DrainTimeout time.Duration

	// CommitInterval is the time between commits. After a crash, what was finished since the last one is handled again. Default: 1 s.
	CommitInterval time.Duration

	// Log gets errors of handlers and of Kafka, with topic, partition and offset. This package adds no keys, values or headers to them.
	// Repeated lines are summed up every 30 seconds, with their number as "times". Default: slog.Default().
	Log *slog.Logger

	// Hooks are called in this order.
	Hooks []Hooks
}

// Consumer handles records of Kafka topics, those of one key in order. Create one with [New].
type Consumer struct {
	cfg         Config
	handle      Handler
	handleBatch BatchHandler // instead of handle
	opts        []kgo.Opt
	tiers       map[string]int // see Config.tiers
	engine      *engine
	errors      checker
	client      *kgo.Client // set by Run, like send
	send        func(context.Context, *kgo.Record, func(*kgo.Record, error))
	log         *journal
	health      health
	warned      atomic.Bool // the log says that the consumer is not consuming

	pausing   sync.Mutex // for adjust
	committed sync.Mutex // held during a commit, so that there is one at a time, and none after a partition has moved
	limit     int        // of metadata, guarded by committed

	letters sync.RWMutex // held for writing by a forwarded record that must be alone in its batch
}

// legalTopic is Kafka's rule for topic names.
var legalTopic = regexp.MustCompile(`^[a-zA-Z0-9._-]{1,249}$`)

// New returns a Consumer. The options are for the client of franz-go, at least kgo.SeedBrokers. They come after those of this package, so they
// can replace them: see the package's documentation.
func New(cfg Config, handle Handler, opts ...kgo.Opt) (*Consumer, error) {
	if cfg.BatchSize != 0 {
		return nil, errors.New("consume: Config.BatchSize needs NewBatch")
	}
	cfg.BatchSize = 1
	return newConsumer(cfg, handle, nil, opts)
}

// NewBatch is [New] for a handler of batches.
func NewBatch(cfg Config, handle BatchHandler, opts ...kgo.Opt) (*Consumer, error) {
	cfg.BatchSize = cmp.Or(cfg.BatchSize, 100)
	return newConsumer(cfg, nil, handle, opts)
}

func newConsumer(cfg Config, handle Handler, handleBatch BatchHandler, opts []kgo.Opt) (*Consumer, error) {
	switch {
	case cfg.Group == "" || len(cfg.Topics) == 0 || handle == nil && handleBatch == nil:
		return nil, errors.New("consume: Config.Group, Config.Topics and a handler are required")
	case cfg.Attempts > 0 && cfg.DeadLetters == "" && len(cfg.RetryDelays) == 0:
		return nil, errors.New("consume: Config.Attempts needs Config.DeadLetters or Config.RetryDelays, where records go after the last attempt")
	case min(cfg.Concurrency, cfg.MaxRecords, cfg.MaxBytes, cfg.Attempts, cfg.BatchSize) < 0:
		return nil, errors.New("consume: a number in Config is negative")
	case min(cfg.MinBackoff, cfg.MaxBackoff, cfg.Timeout, cfg.DrainTimeout, cfg.CommitInterval) < 0,
		len(cfg.RetryDelays) > 0 && slices.Min(cfg.RetryDelays) < 0:
		return nil, errors.New("consume: a duration in Config is negative")
	}
	tiers := cfg.tiers()
	for topic := range tiers {
		if !legalTopic.MatchString(topic) {
			return nil, fmt.Errorf("consume: %q is no legal topic name: use only a-z, A-Z, 0-9, '.', '_' and '-' in Config.Group", topic)
		}
	}
	if _, own := tiers[cfg.DeadLetters]; own || slices.Contains(cfg.Topics, cfg.DeadLetters) {
		return nil, errors.New("consume: Config.DeadLetters is a topic that the consumer reads, so dead letters would come back forever")
	}
	if len(cfg.RetryDelays) > 0 {
		cfg.Attempts = cmp.Or(cfg.Attempts, 1)
	}
	cfg.Concurrency = cmp.Or(cfg.Concurrency, 100)
	cfg.MaxRecords = cmp.Or(cfg.MaxRecords, 20_000)
	cfg.MaxBytes = cmp.Or(cfg.MaxBytes, 16<<20)
	cfg.MinBackoff = cmp.Or(cfg.MinBackoff, 100*time.Millisecond)
	cfg.MaxBackoff = max(cmp.Or(cfg.MaxBackoff, time.Minute), cfg.MinBackoff)
	cfg.DrainTimeout = cmp.Or(cfg.DrainTimeout, 30*time.Second)
	cfg.CommitInterval = cmp.Or(cfg.CommitInterval, time.Second)
	cfg.Log = cmp.Or(cfg.Log, slog.Default())
	c := &Consumer{cfg: cfg, handle: handle, handleBatch: handleBatch, opts: opts, tiers: tiers, limit: metadataLimit}
	c.log = &journal{log: cfg.Log.With("group", cfg.Group), lines: map[string]*line{}}
	c.health = health{verdict: errNotRunning, look: make(chan struct{}, 1), missing: map[string]bool{}}
	c.errors = checker{group: cfg.Group, log: c.log, beyond: c.beyond, absent: map[place]period{}}
	c.engine = newEngine(cfg, c.turn)
	return c, nil
}
