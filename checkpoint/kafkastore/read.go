package kafkastore

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/walferry/walferry/internal/lib/kafka"
)

// Read returns the slot's committed values from the checkpoint topic. Unlike Open, it does not fence the writer. A missing topic counts as empty.
// With an empty Config.Key, it returns the current checkpoint of each slot.
func Read(ctx context.Context, cfg Config) (values map[string][]byte, err error) {
	alive, stop := context.WithCancel(ctx)
	defer stop()
	client, err := cfg.newClient(alive)
	if err != nil {
		return nil, err
	}
	defer client.Close()
	var last int64
	err = limited(ctx, stop, func(ctx context.Context) (err error) {
		last, err = cfg.lastOffset(ctx, client)
		return err
	})
	if err != nil || last < 0 {
		return map[string][]byte{}, err
	}
	return cfg.read(ctx, client, stop, last, (*contents).complete)
}

// lastOffset returns the offset of the last record in the checkpoint topic, or -1 if there is none.
func (cfg Config) lastOffset(ctx context.Context, client *kgo.Client) (int64, error) {
	admin := kadm.NewClient(client)
	ranges, err := kafka.Ranges(ctx, []string{cfg.Topic}, admin.ListStartOffsets, admin.ListEndOffsets)
	if errors.Is(err, kerr.UnknownTopicOrPartition) {
		return -1, nil
	}
	all := ranges[kafka.Partition{Topic: cfg.Topic}]
	if err != nil || all.From == all.To {
		return -1, err
	}
	return all.To - 1, nil
}

// Await tails the checkpoint topic until done returns true for the slot's committed values. It sends one fetch request per awaitInterval, or per
// awaitBytes that other bridges write. It fails if ctx ends or the brokers return an error.
func Await(ctx context.Context, cfg Config, done func(values map[string][]byte) bool) error {
	cfg.Client = append(slices.Clip(cfg.Client), kgo.FetchMaxWait(awaitInterval), kgo.FetchMinBytes(awaitBytes), kgo.FetchMaxPartitionBytes(awaitBytes))
	client, err := cfg.newClient(ctx)
	if err != nil {
		return err
	}
	defer client.Close()
	last, err := cfg.lastOffset(ctx, client)
	if err != nil {
		return kafka.WithCause(ctx, err)
	}
	c := cfg.newContents(client, math.MaxInt64)
	for c.at < last || !done(c.values()) {
		if err := c.poll(ctx, client); err != nil {
			return kafka.WithCause(ctx, err)
		}
	}
	return nil
}

// awaitInterval is how long the brokers wait for more records before they answer a fetch request from Await.
const awaitInterval = 2 * time.Second

// awaitBytes is how much Await fetches at a time. It is small, because each database of a process tails the topic. The brokers answer at once only if
// they have that much, so it is the minimum of a fetch too.
const awaitBytes = 128 << 10

// contents collects one slot's committed values from the checkpoint topic. It reads uncommitted and applies transaction markers itself. A
// read_committed consumer would block at any slot's open transaction, whose producer may be dead. This is safe under compaction, because a marker
// outlives the records of its transaction (Kafka's LogCleaner, CleanedTransactionMetadata).
type contents struct {
	cfg      Config
	last, at int64                            // last is the offset to read up to; at is the offset read most recently
	record   *kgo.Record                      // the Kafka record at offset last; nil until it is read
	marker   *kgo.Record                      // the commit or abort marker for the record at offset last; nil until it is read
	latest   map[string]*kgo.Record           // committed records by key, tombstones too
	open     map[int64]map[string]*kgo.Record // records of open transactions, by producer and key
}

// read reads the topic until done reports true, and returns the values up to the record at offset last, which must exist. stop ends client.
func (cfg Config) read(ctx context.Context, client *kgo.Client, stop func(), last int64, done func(*contents) bool) (map[string][]byte, error) {
	c := cfg.newContents(client, last)
	for !c.complete() {
		if err := limited(ctx, stop, func(ctx context.Context) error { return c.poll(ctx, client) }); err != nil {
			return nil, err
		}
	}
	if c.record == nil {
		return nil, fmt.Errorf("read checkpoints of topic %q: the record at offset %d is not there", cfg.Topic, last)
	}
	// The rest is one step, or else the records of other slots would prolong the wait for a marker that never comes.
	err := limited(ctx, stop, func(ctx context.Context) (err error) {
		for err == nil && !done(c) {
			err = c.poll(ctx, client)
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	if c.marker != nil && !commits(c.marker) {
		return nil, fmt.Errorf("read checkpoints of topic %q: the record at offset %d was aborted", cfg.Topic, last)
	}
	return c.values(), nil
}

// newContents makes client consume the checkpoint topic from the start, and returns an empty contents to collect the records up to offset last.
func (cfg Config) newContents(client *kgo.Client, last int64) *contents {
	client.AddConsumePartitions(map[string]map[int32]kgo.Offset{cfg.Topic: {0: kgo.NewOffset().AtStart()}})
	return &contents{cfg: cfg, last: last, at: -1, latest: map[string]*kgo.Record{}, open: map[int64]map[string]*kgo.Record{}}
}

// poll fetches the next records from the checkpoint topic and applies them to c.
func (c *contents) poll(ctx context.Context, client *kgo.Client) error {
	fetches := client.PollFetches(ctx)
	if err := fetches.Err(); err != nil {
		return fmt.Errorf("read checkpoints of topic %q, at offset %d: %w", c.cfg.Topic, c.at, err)
	}
	fetches.EachRecord(c.add)
	return nil
}

// values returns the latest committed value of each key.
func (c *contents) values() map[string][]byte {
	values := map[string][]byte{}
	for key, r := range c.latest {
		if r.Value != nil {
			values[key] = r.Value
		}
	}
	return values
}

// complete reports whether the topic has been read up to offset c.last.
func (c *contents) complete() bool { return c.at >= c.last }

// settled reports whether the commit or abort marker for the record at offset c.last has been read.
func (c *contents) settled() bool { return c.marker != nil }

// add applies the next record from the checkpoint topic to c.
func (c *contents) add(r *kgo.Record) {
	c.at = r.Offset
	if c.at == c.last {
		c.record = r
	}
	switch {
	case c.at > c.last: // past the target offset, look only for its transaction marker; other records may be a partial transaction
		if c.marker == nil && r.Attrs.IsControl() && c.record != nil && r.ProducerID == c.record.ProducerID {
			c.marker = r
			c.end(r) // also ends an earlier transaction that hung: see endHanging
		}
	case r.Attrs.IsControl():
		c.end(r)
	case !c.cfg.ours(string(r.Key)):
	case r.Attrs.IsTransactional():
		if c.open[r.ProducerID] == nil {
			c.open[r.ProducerID] = map[string]*kgo.Record{}
		}
		c.open[r.ProducerID][string(r.Key)] = withoutBatch(r)
	default:
		c.commit(withoutBatch(r))
	}
}

// end applies a transaction marker, which commits or aborts all pending records of its producer.
func (c *contents) end(marker *kgo.Record) {
	if commits(marker) {
		for _, r := range c.open[marker.ProducerID] {
			c.commit(r)
		}
	}
	delete(c.open, marker.ProducerID)
}

// withoutBatch copies a record, so that it does not keep its whole batch in memory.
func withoutBatch(r *kgo.Record) *kgo.Record {
	return &kgo.Record{Key: bytes.Clone(r.Key), Value: bytes.Clone(r.Value), Offset: r.Offset}
}

// commit stores r as its key's latest value, unless a record with a higher offset is stored. As in compaction, commit order does not matter.
func (c *contents) commit(r *kgo.Record) {
	if before := c.latest[string(r.Key)]; before == nil || before.Offset < r.Offset {
		c.latest[string(r.Key)] = r
	}
}

// commits reports whether a transaction marker is a commit rather than an abort.
func commits(marker *kgo.Record) bool {
	var key kmsg.ControlRecordKey
	return key.ReadFrom(marker.Key) == nil && key.Type == kmsg.ControlRecordKeyTypeCommit
}
