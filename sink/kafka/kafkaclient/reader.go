package kafkaclient

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/lib/hint"
)

const (
	// fetchBytes, partitionBytes and fetches limit the Kafka client's memory: it buffers fetched records, decompressed, until they are consumed.
	fetchBytes     = 4 << 20
	partitionBytes = 512 << 10
	sampleBytes    = 64 << 10
	fetches        = 2
	// tail is how long a Reader waits without receiving records before it rechecks the partitions' offsets. If a compacted partition has no open
	// transaction, it counts as fully read after a second wait of this length.
	tail = 10 * time.Second
)

// Partition is a partition of a topic.
type Partition struct {
	Topic  string
	Number int32
}

// Range is the part of a partition with From <= offset < To.
type Range struct{ From, To int64 }

// lister is a method of kadm.Client that returns an offset for each partition of topics.
type lister func(ctx context.Context, topics ...string) (kadm.ListedOffsets, error)

// Ranges returns an offset range for each partition of topics. from lists the start offsets, and to lists the end offsets.
func Ranges(ctx context.Context, topics []string, from, to lister) (map[Partition]Range, error) {
	starts, err := offsets(ctx, topics, from)
	if err != nil {
		return nil, err
	}
	ranges := map[Partition]Range{}
	ends, err := offsets(ctx, topics, to)
	ends.Each(func(end kadm.ListedOffset) {
		ranges[Partition{end.Topic, end.Partition}] = Range{starts[end.Topic][end.Partition].Offset, end.Offset}
	})
	return ranges, err
}

// electionTime is how long offsets waits for a partition to get a leader. One of a new topic has none for a moment.
const electionTime = 5 * time.Second

// offsets calls list to get an offset for each partition of topics. If the lookup fails for any partition, it returns an error.
func offsets(ctx context.Context, topics []string, list lister) (kadm.ListedOffsets, error) {
	if len(topics) == 0 { // given no topics, kadm would list the offsets of all topics
		return nil, nil
	}
	for began := time.Now(); ; {
		listed, err := offsetsNow(ctx, topics, list)
		if !errors.Is(err, kerr.LeaderNotAvailable) && !errors.Is(err, kerr.NotLeaderForPartition) || time.Since(began) > electionTime {
			return listed, err
		}
		select {
		case <-ctx.Done():
			return nil, err
		case <-time.After(100 * time.Millisecond):
		}
	}
}

func offsetsNow(ctx context.Context, topics []string, list lister) (kadm.ListedOffsets, error) {
	listed, err := list(ctx, topics...)
	listed.Each(func(o kadm.ListedOffset) {
		if o.Err != nil {
			err = fmt.Errorf("partition %d of topic %q: %w", o.Partition, o.Topic, o.Err)
		}
	})
	if err != nil {
		return nil, fmt.Errorf("look up offsets of topics %s: %w", strings.Join(topics, ", "), err)
	}
	return listed, nil
}

// ReaderOptions configures how a Reader waits for unresponsive brokers and open Kafka transactions.
type ReaderOptions struct {
	// Timeout limits how long a Reader waits for more records before it has reached the end of a partition. This includes waiting for records that an
	// open Kafka transaction blocks.
	Timeout time.Duration
	// Waits is an optional callback, called once for each partition that an open Kafka transaction blocks, with the transaction's first offset. If
	// Waits is set, the Reader waits for such transactions without a timeout.
	Waits func(topic string, partition int32, offset int64)
	// Samples makes fetches small, and fetches nothing ahead, for reads that end early or must save memory. A fetch still has at least one batch.
	Samples bool
}

// Reader reads the committed records of Kafka topics up to their current end offsets. It is not safe for concurrent use.
type Reader struct {
	ReaderOptions
	client  *kgo.Client
	admin   *kadm.Client
	waited  map[Partition]bool           // partitions whose open transaction was already reported to the Waits callback
	configs map[string]map[string]string // cached settings of each topic; an entry is nil if the client is not authorized to read them
	thinned map[string]time.Time         // by topic: the latest time of a record that follows a missing offset
}

// NewReader returns a Reader that reaches the brokers with opts. Its client is closed by Close, or when ctx ends.
func NewReader(ctx context.Context, opts []kgo.Opt, o ReaderOptions) (*Reader, error) {
	perPartition, buffered := int32(partitionBytes), fetches
	if o.Samples {
		perPartition, buffered = sampleBytes, 0
	}
	client, err := NewClient(ctx, slices.Concat(opts, []kgo.Opt{
		kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.KeepControlRecords(), // a partition's last offset may be a transaction marker
		kgo.FetchMaxBytes(fetchBytes), kgo.FetchMaxPartitionBytes(perPartition), kgo.MaxConcurrentFetches(buffered),
		kgo.FetchMaxWait(500 * time.Millisecond), // short, because brokers do not complete a waiting fetch when a transaction ends
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
	})...)
	if err != nil {
		return nil, err
	}
	return &Reader{o, client, kadm.NewClient(client), map[Partition]bool{}, map[string]map[string]string{}, map[string]time.Time{}}, nil
}

// Close closes the connections to the brokers.
func (r *Reader) Close() { r.client.Close() }

// Partitions returns how many partitions a topic has, 0 if it does not exist.
func (r *Reader) Partitions(ctx context.Context, topic string) (int, error) {
	_, partitions, err := r.Topic(ctx, topic)
	return partitions, err
}

// Topic is Partitions, and returns the topic's IDText too.
func (r *Reader) Topic(ctx context.Context, topic string) (id string, partitions int, err error) {
	found, _, err := FindTopic(ctx, r.client, topic)
	if errors.Is(err, kerr.UnknownTopicOrPartition) {
		return "", 0, nil
	}
	return IDText(found.TopicID), len(found.Partitions), err
}

// Compacted reports whether a topic's cleanup.policy includes compact. If access to that setting is denied, compacted is true and known is false.
func (r *Reader) Compacted(ctx context.Context, topic string) (compacted, known bool, err error) {
	policy, known, err := r.CleanupPolicy(ctx, topic)
	return err == nil && !known || strings.Contains(policy, "compact"), known, err
}

// CleanupPolicy returns a topic's cleanup.policy. known is false if access to that setting is denied.
func (r *Reader) CleanupPolicy(ctx context.Context, topic string) (policy string, known bool, err error) {
	configs, ok := r.configs[topic]
	if !ok {
		configs, err = TopicConfigs(ctx, r.client, topic)
		if err != nil && !errors.Is(err, kerr.TopicAuthorizationFailed) {
			return "", false, fmt.Errorf("look up cleanup.policy of topic %q: %w", topic, err)
		}
		r.configs[topic] = configs
	}
	policy, known = configs["cleanup.policy"]
	return policy, known, nil
}

// Starts returns the log start offset of each partition of topics.
func (r *Reader) Starts(ctx context.Context, topics []string) (kadm.ListedOffsets, error) {
	return offsets(ctx, topics, r.admin.ListStartOffsets)
}

// Ranges returns the offsets that each partition of a topic has.
func (r *Reader) Ranges(ctx context.Context, topic string) (map[Partition]Range, error) {
	return Ranges(ctx, []string{topic}, r.admin.ListStartOffsets, r.admin.ListEndOffsets)
}

// Ends returns the end offset of each partition of the wanted topics, among those that the client may describe.
func (r *Reader) Ends(ctx context.Context, wanted func(topic string) bool) (ends kadm.ListedOffsets, err error) {
	ctx, cancel := context.WithTimeout(ctx, r.Timeout)
	defer cancel()
	err = Retry(ctx, func() error { // a topic may be new, and have no leader yet
		all, err := r.admin.ListTopics(ctx)
		if err != nil {
			return fmt.Errorf("list topics: %w", err)
		}
		ends, err = offsets(ctx, slices.DeleteFunc(all.Names(), func(name string) bool { return !wanted(name) }), r.admin.ListEndOffsets)
		return err
	})
	return ends, err
}

// Thinned reports whether Read has missed offsets of a topic, and the time of the record after the last of them. Their records were deleted,
// compacted or aborted.
func (r *Reader) Thinned(topic string) (until time.Time, yes bool) {
	until, yes = r.thinned[topic]
	return until, yes
}

func (r *Reader) thin(topic string, until time.Time) {
	if !until.Before(r.thinned[topic]) {
		r.thinned[topic] = until
	}
}

// Append produces a record with the Reader's client, and waits for its acknowledgement.
func (r *Reader) Append(ctx context.Context, k *kgo.Record) (err error) {
	ctx, cancel := context.WithTimeout(ctx, r.Timeout)
	defer cancel()
	done := make(chan error, 1)
	r.client.Produce(ctx, k, func(_ *kgo.Record, err error) { done <- err })
	select {
	case err = <-done:
	case <-ctx.Done():
		err = context.Cause(ctx)
	}
	if err != nil {
		return fmt.Errorf("append a record to topic %q: %w", k.Topic, err)
	}
	return nil
}

// reading is the state of one call to Reader.Read.
type reading struct {
	*Reader
	left        map[Partition]*unread
	done, total int64     // progress, counted in offsets across all partitions
	heard       time.Time // when the brokers last sent something
}

// unread is the offset range of a partition that remains to be read.
type unread struct {
	Range
	// closed is when the unread offsets were first seen to have no open Kafka transaction, or zero until then. The time matters because the records
	// of a transaction that has just ended may still be in transit.
	closed time.Time
}

// Read calls visit for each committed record of topics, which must exist. It skips control records. It starts at the first record not older than
// from, or at the beginning if from is zero. It ends at the current high watermark, not the last stable offset, because committed records may follow
// another producer's open transaction. progress receives the number of offsets read and the total.
func (r *Reader) Read(ctx context.Context, topics []string, from time.Time, visit func(*kgo.Record) error, progress func(done, total int64)) error {
	return r.ReadFrom(ctx, topics, from, func(Partition) int64 { return 0 }, visit, progress)
}

// ReadFrom is Read, but starts no earlier than at the offset that least returns for a partition.
// It asks least again after each fetch, so a visitor can skip records that it does not need.
func (r *Reader) ReadFrom(ctx context.Context, topics []string, from time.Time, least func(Partition) int64,
	visit func(*kgo.Record) error, progress func(done, total int64),
) (err error) {
	defer func() {
		if err != nil {
			err = cmp.Or(context.Cause(ctx), err) // prefer the reason for the cancellation: the Kafka client reports only that it is closed
		}
	}()
	first := r.admin.ListStartOffsets
	if !from.IsZero() {
		first = func(ctx context.Context, topics ...string) (kadm.ListedOffsets, error) {
			return r.admin.ListOffsetsAfterMilli(ctx, from.UnixMilli(), topics...)
		}
	}
	ranges, err := Ranges(ctx, topics, first, r.admin.ListEndOffsets)
	if err != nil {
		return err
	}
	w := &reading{Reader: r, left: map[Partition]*unread{}, heard: time.Now()}
	at := kadm.Offsets{}
	for p, all := range ranges {
		if from.IsZero() && all.From > least(p) {
			r.thin(p.Topic, time.Time{})
		}
		if all.From = max(all.From, least(p)); all.From < all.To {
			w.left[p] = &unread{Range: all}
			w.total += all.To - all.From
			at.AddOffset(p.Topic, p.Number, all.From, -1)
		}
	}
	r.client.AddConsumePartitions(at.KOffsets())
	defer r.client.PurgeTopicsFromConsuming(topics...)
	for len(w.left) > 0 {
		progress(w.done, w.total)
		if err := w.poll(ctx, visit); err != nil {
			return err
		}
		w.skipTo(least)
	}
	progress(w.total, w.total)
	return nil
}

// skipTo moves each partition forward to the offset that least returns, unless it is past that.
func (w *reading) skipTo(least func(Partition) int64) {
	for p, left := range w.left {
		next := min(least(p), left.To)
		if next <= left.From {
			continue
		}
		w.advance(p, next)
		if next < left.To {
			w.client.SetOffsets(map[string]map[int32]kgo.EpochOffset{p.Topic: {p.Number: {Epoch: -1, Offset: next}}})
		}
	}
}

// advance notes that a partition is read up to the offset next.
func (w *reading) advance(p Partition, next int64) {
	left := w.left[p]
	w.done += next - left.From
	left.From = next
	if next == left.To {
		delete(w.left, p)
		w.client.RemoveConsumePartitions(map[string][]int32{p.Topic: {p.Number}}) // stop fetching: this partition is fully read
	}
}

// poll fetches the next Kafka records and passes them to visit.
func (w *reading) poll(ctx context.Context, visit func(*kgo.Record) error) error {
	polling, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	fetched := w.client.PollFetches(polling)
	if ctx.Err() != nil {
		return ctx.Err()
	}
	for _, e := range fetched.Errors() {
		if !errors.Is(e.Err, context.DeadlineExceeded) {
			return fmt.Errorf("read topic %q, partition %d: %w", e.Topic, e.Partition, e.Err)
		}
	}
	var err error
	fetched.EachRecord(func(k *kgo.Record) {
		if err == nil {
			err = w.record(k, visit)
		}
	})
	if silence := time.Since(w.heard); err == nil && silence > w.maxSilence() {
		return w.silent(ctx, silence)
	}
	return err
}

// record advances the read position of k's partition. It passes k to visit, unless k is a control record or beyond the offsets to read.
func (w *reading) record(k *kgo.Record, visit func(*kgo.Record) error) (err error) {
	p := Partition{k.Topic, k.Partition}
	left := w.left[p]
	if left == nil {
		return nil
	}
	if k.Offset > left.From {
		w.thin(k.Topic, k.Timestamp)
	}
	if k.Offset < left.To && !k.Attrs.IsControl() {
		err = visit(k)
	}
	w.heard = time.Now() // a slow visit is no silence of the brokers
	w.advance(p, min(k.Offset+1, left.To))
	return err
}

// silent finds out why fetches return no records. If a partition's remaining records were deleted or compacted away, it marks the partition as fully
// read. If the silence has lasted for ReaderOptions.Timeout, it fails.
func (w *reading) silent(ctx context.Context, silence time.Duration) error {
	topics := kadm.TopicsSet{}
	for p := range w.left {
		topics.Add(p.Topic, p.Number)
	}
	readable, err := Ranges(ctx, topics.Topics(), w.admin.ListStartOffsets, w.admin.ListCommittedOffsets)
	if err != nil {
		return err
	}
	for p, left := range w.left {
		compacted, _, err := w.Compacted(ctx, p.Topic)
		if err != nil {
			return err
		}
		now := readable[p]
		open := now.To < left.To // an open Kafka transaction holds the last stable offset before the end offset
		if !open && left.closed.IsZero() {
			left.closed = time.Now()
		}
		switch {
		case now.From >= left.To, !open && compacted && time.Since(left.closed) > w.maxSilence():
			w.done += left.To - left.From
			w.thin(p.Topic, time.Now())
			delete(w.left, p)
		case open && w.Waits != nil:
			w.heard = time.Now() // waiting for an open transaction does not count towards the broker timeout
			if !w.waited[p] {
				w.waited[p] = true
				w.Waits(p.Topic, p.Number, now.To)
			}
		case silence < w.Timeout, !open && compacted:
		case open:
			return &hint.Error{
				Reason: fmt.Sprintf("partition %d of topic %q can be read to offset %d only, and ends at %d: somebody's transaction has been open for more than %s",
					p.Number, p.Topic, now.To, left.To, w.Timeout),
				Hint: "consumers wait behind it as well: kafka-transactions.sh --bootstrap-server <broker> find-hanging --broker-id <id>; or raise --timeout",
			}
		default:
			return fmt.Errorf("read topic %q, partition %d: the brokers have sent nothing for %s, at offset %d of %d", p.Topic, p.Number, w.Timeout, left.From, left.To)
		}
	}
	return nil
}

// maxSilence returns how long fetches may return no records before the Reader rechecks the partitions' offsets.
func (r *Reader) maxSilence() time.Duration { return min(tail, r.Timeout) }

// TopicIDs is the function TopicIDs with the Reader's client.
func (r *Reader) TopicIDs(ctx context.Context, names []string) (ids map[string]string, err error) {
	ctx, cancel := context.WithTimeout(ctx, r.Timeout)
	defer cancel()
	err = Retry(ctx, func() (err error) {
		ids, err = TopicIDs(ctx, r.client, names)
		return err
	})
	return ids, err
}
