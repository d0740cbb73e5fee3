package consume

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"regexp"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/consume/internal/engine"
	"github.com/walferry/walferry/consume/subscribe"
)

// Handler handles one record. nil says that it is finished. After any other result the record is handled again, and later records of its key
// wait: see [subscribe.Permanent], [subscribe.RetryAfter] and [subscribe.Unavailable] for exceptions.
//
// A record from a retry topic, or a replayed dead letter, has its original topic, partition, offset and timestamp.
//
// The context ends only if the handler takes too long: see [subscribe.ErrRevoked], [subscribe.ErrDraining] and [subscribe.ErrTimeout].
// Do not keep the record, and do not finish its work in another goroutine after the return. A panic counts as an error.
// A handler may change its record: each attempt, and a dead letter, has the record as it was fetched.
//
// The value may be an envelope, or the reference of a claim check. [Read] and [Router] tell them from data.
type Handler func(ctx context.Context, r *kgo.Record) error

// BatchHandler is a [Handler] for several records of one partition, those of a key in order. nil says that all are finished, and an error
// that none is. Then they come again in smaller batches. Only a record that fails alone uses up an attempt, or waits for [subscribe.RetryAfter].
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
	// An error that is [subscribe.Unavailable] does not count. The count begins again when the partition moves or the service
	// restarts, unless the record has ended the process. Default: no limit, or 1 with RetryDelays.
	Attempts int

	// RetryDelays turns on retry topics, and gives up the order of a key: later records do not wait for one that is in a retry topic.
	//
	// Each delay has a topic, which must exist: GROUP.retry.1, GROUP.retry.2, and so on. A record waits there for the delay and gets one
	// attempt. After the last topic it becomes a dead letter. Without DeadLetters, or if the next topic rejects it, it is retried in place.
	// Shorten the list only when the group has no lag in the last topic.
	RetryDelays []time.Duration

	// DeadLetters is the topic for records that the consumer gives up, after all attempts or a [subscribe.Permanent] error. If the
	// record cannot be written there, it keeps its place, and the consumer tries again. Empty: no record is ever given up.
	//
	// The consumer creates the topic, and lifts the limits on retention that it only inherits from the brokers.
	// The package kafka in this module has the details.
	//
	// With DeadLetters the consumer also reads the topic GROUP.replay, to which `walferry dlq replay` sends them.
	DeadLetters string

	// Timeout ends the context of a handler. The result of the handler still decides. Default: none.
	// The inbox and sagas also tell Postgres to end their transactions a little later, in case this machine is lost.
	//
	// Set it below DrainTimeout. Otherwise one handler that hangs can stop all keys for that long during a deploy.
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
	cfg         engine.Config
	delays      []time.Duration // Config.RetryDelays
	hooks       []Hooks
	handle      Handler
	handleBatch BatchHandler // instead of handle
	opts        []kgo.Opt
	tiers       map[string]int // see tiersOf
	engine      *engine.Engine[*kgo.Record]
	assigned    *assignments
	errors      checker
	client      *kgo.Client // set by Run, like send
	send        func(context.Context, *kgo.Record, func(*kgo.Record, error))
	letterTopic *letterTopic // set by Run, if there is one
	log         *engine.Journal
	health      health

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
	return newConsumer(cfg, false, handle, nil, opts)
}

// NewBatch is [New] for a handler of batches.
func NewBatch(cfg Config, handle BatchHandler, opts ...kgo.Opt) (*Consumer, error) {
	return newConsumer(cfg, true, nil, handle, opts)
}

func newConsumer(cfg Config, batches bool, handle Handler, handleBatch BatchHandler, opts []kgo.Opt) (*Consumer, error) {
	common := cfg.common(batches)
	if err := common.Complete(handle != nil || handleBatch != nil); err != nil {
		return nil, err
	}
	if len(cfg.RetryDelays) > 0 && slices.Min(cfg.RetryDelays) < 0 {
		return nil, errors.New("consume: a duration in Config is negative")
	}
	tiers := tiersOf(common)
	for topic := range tiers {
		if !legalTopic.MatchString(topic) {
			return nil, fmt.Errorf("consume: %q is no legal topic name: use only a-z, A-Z, 0-9, '.', '_' and '-' in Config.Group", topic)
		}
	}
	if _, own := tiers[cfg.DeadLetters]; own {
		return nil, engine.ErrLoop
	}
	c := &Consumer{
		cfg: common, delays: cfg.RetryDelays, hooks: cfg.Hooks, handle: handle, handleBatch: handleBatch, opts: opts, tiers: tiers,
		engine: engine.New[*kgo.Record](common), limit: metadataLimit,
	}
	c.log, c.assigned = c.engine.Log, newAssignments(c)
	c.health = health{look: make(chan struct{}, 1), missing: map[string]bool{}}
	c.errors = checker{group: cfg.Group, log: c.log, beyond: c.beyond, backoff: c.backoff, absent: map[place]period{}}
	return c, nil
}

// common returns the configuration of the engine. Hooks.Call needs Kafka's records, so it is left out.
func (cfg *Config) common(batches bool) engine.Config {
	common := engine.Config{Batches: batches, Config: subscribe.Config{
		Group: cfg.Group, Topics: cfg.Topics, Concurrency: cfg.Concurrency, BatchSize: cfg.BatchSize, MaxRecords: cfg.MaxRecords, MaxBytes: cfg.MaxBytes,
		MinBackoff: cfg.MinBackoff, MaxBackoff: cfg.MaxBackoff, Attempts: cfg.Attempts, DeadLetters: cfg.DeadLetters,
		Timeout: cfg.Timeout, DrainTimeout: cfg.DrainTimeout, CommitInterval: cfg.CommitInterval, Log: cfg.Log,
	}}
	for i := range cfg.RetryDelays {
		common.RetryTopics = append(common.RetryTopics, fmt.Sprint(cfg.Group, ".retry.", i+1))
	}
	for _, h := range cfg.Hooks {
		common.Hooks = append(common.Hooks, subscribe.Hooks{Result: h.Result, Rebalance: h.Rebalance})
	}
	return common
}

// tiersOf returns the topics that belong to the group, each with its tier. Replayed dead letters have tier 0, like new records.
func tiersOf(cfg engine.Config) map[string]int {
	tiers := map[string]int{}
	for i, topic := range cfg.RetryTopics {
		tiers[topic] = i + 1
	}
	if cfg.DeadLetters != "" {
		tiers[cfg.Group+".replay"] = 0
	}
	return tiers
}

// Status returns all partitions that the consumer has, ordered by topic and number.
func (c *Consumer) Status() []subscribe.Status { return c.assigned.status() }
