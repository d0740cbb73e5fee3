package consume

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"reflect"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/walferry/walferry/consume/internal/engine"
	"github.com/walferry/walferry/consume/internal/scope"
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

// header returns the value of a record's header, "" if there is none.
func header(r *kgo.Record, key string) string {
	for _, h := range r.Headers {
		if h.Key == key {
			return string(h.Value)
		}
	}
	return ""
}

// number returns the value of a numeric header, 0 if there is none.
func number(r *kgo.Record, key string) int64 {
	n, _ := strconv.ParseInt(header(r, key), 10, 64)
	return n
}

// original returns a copy of a forwarded record with its original topic, partition, offset and timestamp.
func original(r *kgo.Record) *kgo.Record {
	o := *r
	if topic := header(r, subscribe.HeaderTopic); topic != "" { // a record that somebody wrote by hand has none
		o.Topic, o.Partition, o.Offset = topic, int32(number(r, subscribe.HeaderPartition)), number(r, subscribe.HeaderOffset)
		o.Timestamp = time.UnixMilli(number(r, subscribe.HeaderTimestamp))
	}
	return &o
}

// forward writes a record to the verdict's topic, and waits until all in-sync replicas have it.
func (c *Consumer) forward(ctx context.Context, r *kgo.Record, v *engine.Verdict) error {
	if c.letterTopic != nil && v.Topic == c.letterTopic.name {
		if err := c.letterTopic.prepare(ctx); err != nil {
			return err
		}
	}
	c.letters.RLock()
	err := c.produce(ctx, c.letter(r, v))
	c.letters.RUnlock()
	// Purging the topic from the client would end this error, but the brokers could then drop a record as a duplicate.
	if errors.Is(err, kerr.UnknownTopicID) {
		return fmt.Errorf("%w; if the topic was deleted and created again, start the consumer again", err)
	}
	if !errors.Is(err, kerr.MessageTooLarge) {
		return err
	}
	// The brokers reject a whole batch, so another record may be the one that is too large. This one is sent again alone.
	c.letters.Lock()
	defer c.letters.Unlock()
	err = c.produce(ctx, c.letter(r, v))
	if errors.Is(err, kerr.MessageTooLarge) && v.Topic == c.cfg.DeadLetters { // a retry needs the value
		letter := c.letter(r, v)
		letter.Value = nil
		v.Omitted = true
		letter.Headers = append(letter.Headers, kgo.RecordHeader{Key: subscribe.HeaderOmitted, Value: []byte("true")})
		err = c.produce(ctx, letter)
	}
	return err
}

// letter returns the record that forward writes.
func (c *Consumer) letter(r *kgo.Record, v *engine.Verdict) *kgo.Record {
	// The client sets the current time. A retry's delay counts from it, and so does Kafka's retention.
	letter := &kgo.Record{Topic: v.Topic, Key: r.Key, Value: r.Value}
	// If the record was forwarded before, it has these headers already.
	letter.Headers = slices.DeleteFunc(slices.Clone(r.Headers), func(h kgo.RecordHeader) bool { return engine.IsOwnHeader(h.Key) })
	for _, h := range v.Headers(originOf(r)) {
		letter.Headers = append(letter.Headers, kgo.RecordHeader{Key: h[0], Value: []byte(h[1])})
	}
	return letter
}

func originOf(r *kgo.Record) engine.Origin {
	return engine.Origin{Topic: r.Topic, Partition: r.Partition, Offset: r.Offset, Time: r.Timestamp}
}

// produce returns when the brokers have answered, or after 10 s. After an error the record may be written all the same.
func (c *Consumer) produce(ctx context.Context, r *kgo.Record) error {
	// While brokers lack replicas, the client tries forever. Failing keys would then hold all workers.
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	answer := make(chan error, 1)
	c.send(ctx, r, func(_ *kgo.Record, err error) { answer <- err })
	select {
	case err := <-answer:
		return err
	case <-ctx.Done():
	}
	if len(answer) > 0 { // both were ready, and a record that is written must not be written again
		return <-answer
	}
	return context.Cause(ctx)
}

// Run handles records until ctx ends or an error needs a person. Then it waits for running handlers, commits, and leaves the group. It returns
// nil if ctx has ended and the last commit has succeeded. Call it once.
func (c *Consumer) Run(ctx context.Context) error {
	work := context.WithoutCancel(ctx) // handlers keep its values, and may finish after its end
	defer c.log.Flush(work, 0)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var refused atomic.Pointer[error]
	c.health.end = func(err error) {
		refused.CompareAndSwap(nil, &err)
		cancel()
	}
	client, kill, err := c.connect(work, nil)
	if err != nil {
		return fmt.Errorf("consume: %w", err)
	}
	c.client, c.send = client, client.Produce
	var background sync.WaitGroup
	if c.cfg.DeadLetters != "" {
		c.letterTopic = newLetterTopic(client, c.cfg.DeadLetters)
		background.Go(func() { c.letterTopic.prepareEarly(ctx, c.log) })
	}
	background.Go(func() { c.keep(ctx) })
	background.Go(func() { c.watch(ctx) })
	err = c.poll(ctx)
	if refused.Load() != nil {
		err = *refused.Load()
	}
	cancel()
	background.Wait()
	err = errors.Join(err, c.release(work, client, c.assigned.places(), subscribe.ErrDraining, c.cfg.DrainTimeout))
	client.AllowRebalance()
	// Close waits until the group is left. If brokers do not answer, only the end of the client's own context stops that.
	leave, stop := context.WithTimeout(work, 3*time.Second)
	defer stop()
	if left := client.LeaveGroupContext(leave); left != nil && err == nil {
		c.cfg.Log.Warn("consume: could not leave the group, so its partitions move only after the session timeout", "error", left)
	}
	kill()
	client.Close()
	return err
}

// connect returns the client, and a function that ends its context. Only a client can tell whether the user's options have a
// kgo.AdjustFetchOffsetsFn. If so, a second client takes its place, which calls both that function and ours.
func (c *Consumer) connect(work context.Context, users adjuster) (*kgo.Client, context.CancelFunc, error) {
	alive, kill := context.WithCancel(work)
	s := &starter{Consumer: c, work: work, users: users}
	ours := s.adjust
	opts := append(c.defaults(work), kgo.OnOffsetsFetched(s.fetched), kgo.AdjustFetchOffsetsFn(ours))
	opts = append(append(opts, c.opts...), kgo.WithContext(alive))
	if users != nil {
		opts = append(opts, kgo.AdjustFetchOffsetsFn(ours))
	}
	client, err := kgo.NewClient(withDialer(alive, opts)...)
	if err != nil {
		kill()
		return nil, nil, err
	}
	set, _ := client.OptValue(kgo.AdjustFetchOffsetsFn).(adjuster)
	if users != nil || reflect.ValueOf(set).Pointer() == reflect.ValueOf(ours).Pointer() {
		return client, kill, nil
	}
	kill()
	client.Close()
	if set == nil {
		set = func(_ context.Context, all offsets) (offsets, error) { return all, nil }
	}
	return c.connect(work, set)
}

func (c *Consumer) defaults(work context.Context) []kgo.Opt {
	return []kgo.Opt{
		kgo.ConsumerGroup(c.cfg.Group),
		kgo.ConsumeTopics(slices.AppendSeq(slices.Clone(c.cfg.Topics), maps.Keys(c.tiers))...),
		kgo.ConsumeStartOffset(kgo.NewOffset().AtStart()),
		kgo.ConsumeResetOffset(kgo.NoResetOffset()),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.KeepControlRecords(),                 // see assignment.accept
		kgo.KeepRetryableFetchErrors(),           // to notice a topic that was created again
		kgo.FetchMaxWait(500 * time.Millisecond), // a partition that is resumed waits for the fetch of the others
		kgo.ProducerBatchMaxBytes(largestLetter), // so that the topic decides whether a forwarded record is too large
		kgo.RebalanceTimeout(c.cfg.DrainTimeout + 30*time.Second),
		kgo.DisableAutoCommit(),
		kgo.BlockRebalanceOnPoll(),
		kgo.WithHooks(&c.health),
		kgo.OnPartitionsRevoked(func(_ context.Context, client *kgo.Client, revoked map[string][]int32) {
			if err := c.release(work, client, places(revoked), subscribe.ErrRevoked, c.cfg.DrainTimeout); err != nil {
				c.cfg.Log.Warn("consume: partitions were revoked, and some of their records will be handled again", "error", err)
			}
		}),
		kgo.OnPartitionsLost(func(_ context.Context, _ *kgo.Client, lost map[string][]int32) {
			// Another member may have them already, so nothing can be committed.
			all := places(lost)
			c.assigned.stop(all, subscribe.ErrRevoked, 0)
			c.committed.Lock()
			defer c.committed.Unlock()
			c.announce(subscribe.Lost, c.assigned.forget(all)...)
		}),
	}
}

func places(partitions map[string][]int32) (all []place) {
	for topic, numbers := range partitions {
		for _, number := range numbers {
			all = append(all, place{topic, number})
		}
	}
	return all
}

// slice is how many records the engine gets at a time. It keeps workers out meanwhile.
const slice = 2000

// poll gives records to the engine. It never waits for handlers, because it blocks rebalances from a poll until AllowRebalance.
func (c *Consumer) poll(ctx context.Context) error {
	for {
		most := slice
		if c.engine.IsSerial() { // the client fetches again only when it has given all away, so workers would run dry meanwhile
			most = 100 * slice
		}
		fetches := c.client.PollRecords(ctx, most)
		err := c.errors.check(ctx, fetches)
		if err == nil && ctx.Err() == nil {
			fetches.EachPartition(func(p kgo.FetchTopicPartition) {
				for records := range slices.Chunk(p.Records, slice) {
					c.assigned.receive(place{p.Topic, p.Partition}, records)
					if most > slice {
						runtime.Gosched() // the worker takes them while they are in the CPU's cache
					}
				}
			})
		}
		c.client.AllowRebalance()
		if err != nil || ctx.Err() != nil {
			return err
		}
		if fetches.Empty() && len(fetches.Errors()) > 0 { // the client returns errors as fast as we ask
			engine.Wait(ctx, 100*time.Millisecond)
		}
		c.breathe(ctx)
		c.adjust(true)
	}
}

// breathe gives quick handlers a moment to make room. A pause is expensive, because the client throws away what it has fetched already.
func (c *Consumer) breathe(ctx context.Context) {
	for limit := time.After(100 * time.Millisecond); ; {
		if pause, _ := c.difference(); len(pause) == 0 {
			return
		}
		select {
		case <-c.assigned.breath:
		case <-limit:
			return
		case <-ctx.Done():
			return
		}
	}
}

// adjust resumes the partitions that have room. Only after breathe does it pause those that are full.
func (c *Consumer) adjust(breathed bool) {
	c.pausing.Lock()
	defer c.pausing.Unlock()
	pause, resume := c.difference()
	if breathed && len(pause) > 0 {
		c.client.PauseFetchPartitions(pause)
	}
	if len(resume) > 0 {
		c.client.ResumeFetchPartitions(resume)
	}
}

// difference returns what adjust has to do. It asks the client what is paused, because a note of our own could be wrong after a rebalance.
func (c *Consumer) difference() (pause, resume map[string][]int32) {
	pause, resume = map[string][]int32{}, map[string][]int32{}
	full := c.assigned.full()
	for _, at := range places(c.client.PauseFetchPartitions(nil)) {
		if full[at] {
			delete(full, at)
		} else {
			resume[at.topic] = append(resume[at.topic], at.partition)
		}
	}
	for at := range full {
		pause[at.topic] = append(pause[at.topic], at.partition)
	}
	return pause, resume
}

// keep commits at intervals, and resumes partitions that have room again.
func (c *Consumer) keep(ctx context.Context) {
	tick := time.NewTicker(c.cfg.CommitInterval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-c.assigned.room:
			c.adjust(false)
		case <-c.assigned.saved:
			tick.Reset(c.engine.CommitInterval())
		case <-tick.C:
			tick.Reset(c.engine.CommitInterval())
			c.adjust(false) // a rebalance in the middle of the last one may have left a partition paused
			c.committed.Lock()
			err := c.commit(ctx, c.client, c.assigned.places())
			c.committed.Unlock()
			if err != nil && ctx.Err() == nil {
				c.log.Event(ctx, slog.LevelWarn, "consume: a commit failed, the next one will have it too", "error", err)
			}
		}
	}
}

// release waits for running handlers, commits what is finished, and ends the assignments.
func (c *Consumer) release(work context.Context, client *kgo.Client, all []place, cause error, patience time.Duration) error {
	if len(all) == 0 {
		return nil
	}
	running := c.assigned.stop(all, cause, patience)
	c.committed.Lock()
	defer c.committed.Unlock()
	err := c.commit(work, client, all)
	c.announce(subscribe.Revoked, c.assigned.forget(all)...)
	if err != nil {
		err = fmt.Errorf("consume: the last commit failed, so finished records will be handled again: %w", err)
	}
	if running > 0 {
		err = errors.Join(err, fmt.Errorf("consume: %d handlers have not returned in time, so their records will be handled again", running))
	}
	return err
}

// commit needs the lock committed. If the brokers' offset.metadata.max.bytes is lower than Kafka's default, it shortens the metadata until
// they take it: there may be no next commit.
func (c *Consumer) commit(ctx context.Context, client *kgo.Client, all []place) error {
	for {
		err := c.store(ctx, client, c.assigned.commits(all, c.limit))
		if !errors.Is(err, kerr.OffsetMetadataTooLarge) || c.limit == 0 {
			return err
		}
		c.limit /= 2
	}
}

// store needs the lock committed.
func (c *Consumer) store(ctx context.Context, client *kgo.Client, commits map[place]mark) error {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	if len(commits) == 0 {
		return nil
	}
	offsets := map[string]map[int32]kgo.EpochOffset{}
	for at, m := range commits {
		if offsets[at.topic] == nil {
			offsets[at.topic] = map[int32]kgo.EpochOffset{}
		}
		offsets[at.topic][at.partition] = kgo.EpochOffset{Epoch: -1, Offset: m.offset}
	}
	ctx = kgo.PreCommitFnContext(ctx, func(request *kmsg.OffsetCommitRequest) error {
		for _, topic := range request.Topics {
			for i := range topic.Partitions {
				metadata := commits[place{topic.Topic, topic.Partitions[i].Partition}].metadata
				topic.Partitions[i].Metadata = &metadata
			}
		}
		return nil
	})
	var failed error
	client.CommitOffsetsSync(ctx, offsets, func(_ *kgo.Client, _ *kmsg.OffsetCommitRequest, response *kmsg.OffsetCommitResponse, err error) {
		if err != nil {
			failed = err
			return
		}
		for _, topic := range response.Topics {
			for _, p := range topic.Partitions {
				at := place{topic.Topic, p.Partition}
				err := kerr.ErrorForCode(p.ErrorCode)
				if err == nil {
					c.assigned.committed(at, commits[at])
					continue
				}
				failed = fmt.Errorf("topic %s, partition %d: %w", at.topic, at.partition, err)
			}
		}
	})
	return failed
}

// reads reports whether the handler is meant for a topic. The client knows those that the user's options have added.
func (c *Consumer) reads(topic string) bool {
	return slices.Contains(c.cfg.Topics, topic) || c.client != nil && slices.Contains(c.client.GetConsumeTopics(), topic)
}

func (c *Consumer) hooksFor(records []*kgo.Record) (hooks []scope.Hook) {
	for _, h := range c.hooks {
		if h.Call != nil {
			hooks = append(hooks, func(ctx context.Context) (context.Context, func(error)) { return h.Call(ctx, c.cfg.Group, records) })
		}
	}
	return hooks
}

// backoff applies the client's kgo.RetryBackoffFn.
func (c *Consumer) backoff(failures int) time.Duration {
	backoff, _ := c.client.OptValue(kgo.RetryBackoffFn).(func(int) time.Duration) // the client has a default
	return backoff(failures)
}

// beyond reports whether an offset that is out of range is too high. It compares with the oldest record, because the end may have passed it since.
func (c *Consumer) beyond(ctx context.Context, at place) bool {
	oldest, err := listOffsets(ctx, c.client, atOldest, at)
	c.assigned.mu.Lock()
	defer c.assigned.mu.Unlock()
	p := c.assigned.all[at]
	return err == nil && p != nil && max(p.cursor.Next, p.cursor.Found.Offset) > oldest[at].Offset
}

// Ready returns nil if the consumer is consuming, and else why not. It does no I/O, so a readiness probe can call it. The answer is up to
// six seconds old.
//
// A consumer is ready if Kafka answers, its topics exist, it is a member of its group, and its handlers neither pause after
// [subscribe.Unavailable] nor all hang. A member without partitions is ready. Single records that fail do not count: see [Consumer.Status].
func (c *Consumer) Ready() error { return c.engine.Ready() }

func (c *Consumer) announce(change subscribe.Change, all ...place) {
	for _, at := range all {
		c.engine.Announce(change, at.topic, at.partition)
	}
}

func (c *Consumer) watch(ctx context.Context) {
	w := watcher{Consumer: c, partitionCounts: map[string]int{}, lastActive: time.Now()}
	c.engine.Watch(ctx, "Kafka", c.health.look, w.check)
}
