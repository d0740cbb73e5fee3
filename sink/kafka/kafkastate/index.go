package kafkastate

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/lib/spill"
	"github.com/walferry/walferry/sink/kafka/kafkaclient"
)

// Indexes has the indexes of the dead-letter topics that a process reads. It is safe for concurrent
// use, and the zero value is ready. With a nil *Indexes, each call reads the whole topic.
type Indexes struct {
	mu      sync.Mutex
	byTopic map[string]*sharedIndex
}

// sharedIndex is an index that has one user at a time.
type sharedIndex struct {
	// turn has an element while the index is in use. A mutex could not give up with a context.
	turn  chan struct{}
	index index

	// begun counts the updates that have begun. current is the number of the update that has left the
	// index as it is, or 0 if that one has failed.
	begun   atomic.Uint64
	current uint64
}

// of returns the index of a topic.
func (all *Indexes) of(brokers []string, topic string) *sharedIndex {
	all.mu.Lock()
	defer all.mu.Unlock()
	key := fmt.Sprint(slices.Sorted(slices.Values(brokers)), topic)
	if all.byTopic == nil {
		all.byTopic = map[string]*sharedIndex{}
	}
	if all.byTopic[key] == nil {
		all.byTopic[key] = &sharedIndex{turn: make(chan struct{}, 1)}
	}
	return all.byTopic[key]
}

// Close releases the temporary files, except those of an index that is still in use.
func (all *Indexes) Close() {
	all.mu.Lock()
	defer all.mu.Unlock()
	for _, shared := range all.byTopic {
		select {
		case shared.turn <- struct{}{}:
			shared.reset()
			<-shared.turn
		default:
		}
	}
}

// withIndex calls use with an index of all that the topic has now. The index is empty if the topic
// does not exist. Other users wait meanwhile. If rebuild is true, the whole topic is read again.
func (q Letters) withIndex(ctx context.Context, rebuild bool, use func(*index) error) error {
	indexes := q.Indexes
	if indexes == nil {
		indexes = &Indexes{}
		defer indexes.Close()
	}
	shared := indexes.of(q.Store.Broker.Kafka.Brokers, q.Topic)
	begunBefore := shared.begun.Load()
	select {
	case shared.turn <- struct{}{}:
		defer func() { <-shared.turn }()
	case <-ctx.Done():
		return fmt.Errorf("wait for another read of %s: %w", q.Place(), context.Cause(ctx))
	}
	x := &shared.index
	if rebuild {
		shared.reset()
	}
	if !x.covers(q.Database) {
		shared.reset()
		x.databases = slices.Concat(x.databases, q.Store.Names, []string{q.Database})
	}
	// An update that began after the question answers it too. So many entries wait for two, not for one each.
	if isAnswered := shared.current > begunBefore; !isAnswered {
		if err := shared.update(ctx, q); err != nil {
			return err
		}
	}
	err := use(x)
	if err != nil {
		shared.reset() // its file may have failed
	}
	return err
}

func (s *sharedIndex) reset() {
	s.index.reset()
	s.current = 0
}

func (s *sharedIndex) update(ctx context.Context, q Letters) error {
	number := s.begun.Add(1)
	s.current = 0
	err := s.index.update(ctx, q)
	if errors.Is(err, errStale) {
		s.index.reset()
		err = s.index.update(ctx, q)
	}
	if err == nil {
		s.current = number
	}
	return err
}

// errStale says that the topic lacks a record which the index has seen.
var errStale = errors.New("records were deleted or replaced while the dead letters were read: try again")

// index is what a process has read of a dead-letter topic.
type index struct {
	// databases are the names whose letters are indexed, so that those of other deployments take
	// no room. "" stands for all.
	databases []string

	topicID string
	// partitions is nil before the first read.
	partitions map[int32]*progress
	entries    entries
	// unfinished has the letters whose last part is still to come, without their values.
	unfinished joiner
	// hasConsumerLetters is true if the package consume has written to the topic too.
	hasConsumerLetters bool
}

// progress is how far a partition is indexed.
type progress struct {
	// start is the partition's first offset. A purge and the retention move it.
	start int64
	// expired is how many of the offsets before start no purge accounts for.
	expired int64
	// last is the last record that was read, or nil. The next read begins with it. That reveals a
	// partition which was truncated and has grown again, and a replaced topic that has no ID.
	last *fingerprint
}

// fingerprint recognizes a record.
type fingerprint struct {
	offset     int64
	unixMillis int64
	keySum     uint32
}

func fingerprintOf(r *kgo.Record) fingerprint {
	return fingerprint{offset: r.Offset, unixMillis: r.Timestamp.UnixMilli(), keySum: crc32.ChecksumIEEE(r.Key)}
}

func (x *index) covers(database string) bool {
	return slices.Contains(x.databases, "") || slices.Contains(x.databases, database)
}

// reset forgets all that was read.
func (x *index) reset() {
	x.entries.close()
	*x = index{databases: x.databases}
}

// update reads what is new in the topic, or all of it if it was purged or replaced.
func (x *index) update(ctx context.Context, q Letters) error {
	exists := false
	err := q.withTopic(ctx, func(reader *kafkaclient.Reader, topicID string) error {
		exists = true
		ranges, err := reader.Ranges(ctx, q.Topic)
		if err != nil {
			return err
		}
		if !x.isPrefixOf(topicID, ranges) {
			x.begin(topicID, ranges)
		}
		return x.extend(ctx, reader, q.Topic)
	})
	if err == nil && !exists {
		x.reset()
	}
	return err
}

// isPrefixOf reports whether the topic still begins where the index does.
func (x *index) isPrefixOf(topicID string, ranges map[kafkaclient.Partition]kafkaclient.Range) bool {
	if topicID != x.topicID || len(ranges) != len(x.partitions) {
		return false
	}
	for p, kept := range ranges {
		if known := x.partitions[p.Number]; known == nil || known.start != kept.From {
			return false
		}
	}
	return true
}

// begin makes x the index of a topic of which nothing is read yet.
func (x *index) begin(topicID string, ranges map[kafkaclient.Partition]kafkaclient.Range) {
	x.reset()
	x.topicID = topicID
	x.unfinished = joiner{}
	x.partitions = map[int32]*progress{}
	for p, kept := range ranges {
		x.partitions[p.Number] = &progress{start: kept.From, expired: kept.From}
	}
}

// extend adds the records after the last that was read. If the read fails, x keeps what it has got.
func (x *index) extend(ctx context.Context, reader *kafkaclient.Reader, topic string) error {
	added := spill.New(systemTempDir, entryBytes, sortMemory)
	defer added.Close() //nolint:errcheck // it holds only temporary data
	count := 0
	var spillErr error
	expected := map[int32]fingerprint{}
	for number, p := range x.partitions {
		if p.last != nil {
			expected[number] = *p.last
		}
	}
	from := func(p kafkaclient.Partition) int64 { return expected[p.Number].offset }
	readErr := reader.ReadFrom(ctx, []string{topic}, time.Time{}, from, func(r *kgo.Record) error {
		p := x.partitions[r.Partition]
		if p == nil {
			return errStale
		}
		got := fingerprintOf(r)
		if want, isRepeated := expected[r.Partition]; isRepeated {
			if got != want {
				return errStale
			}
			delete(expected, r.Partition)
			return nil
		}
		p.last = &got
		if e, isEntry := x.note(p, r); isEntry {
			count++
			spillErr = added.Add(e[:])
		}
		return spillErr
	}, func(int64, int64) {})
	if spillErr == nil {
		spillErr = x.entries.add(added, count)
	}
	if spillErr != nil {
		x.reset()
		return spillErr
	}
	if readErr == nil && len(expected) > 0 {
		return errStale
	}
	return readErr
}

// note takes the next record of a partition. It returns an entry for a tombstone, a stub, and the
// last part of a letter.
func (x *index) note(p *progress, r *kgo.Record) (_ entry, isEntry bool) {
	if group, _ := kafkaclient.Header(r, broker.LetterGroup); len(group) > 0 {
		x.hasConsumerLetters = true
	}
	if expired, isPurge := expiredByPurge(r, p.start); isPurge {
		p.expired = expired
	}
	isLetter := header(r, headerSlot) != ""
	if !isLetter || !x.covers(header(r, headerDatabase)) {
		return entry{}, false
	}
	letter := letterHashOf(r)
	withoutValue := kgo.Record{Headers: r.Headers, Offset: r.Offset}
	joined, complete := x.unfinished.add(letter, &withoutValue, 0)
	return entryOf(letter, r, joined.first), complete
}
