package recovery

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"iter"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/event"
	"github.com/walferry/walferry/internal/deadletter"
	"github.com/walferry/walferry/internal/kafka"
	"github.com/walferry/walferry/internal/ops"
	"github.com/walferry/walferry/internal/spill"
	"github.com/walferry/walferry/internal/table"
	"github.com/walferry/walferry/route"
)

const (
	// identityBytes is the size of the hash that identifies an event. The probability of a collision among 10^9 events is 10^-21.
	identityBytes = 16
	// sorterMemory is the memory budget, in bytes, of each of the two external sorts: one for outbox rows, one for Kafka records.
	sorterMemory = 8 << 20
)

// identity returns a hash of an event's topic, key and id. The key is part of it because two tables may use the same ids.
func identity(topic string, key, id []byte) []byte {
	h := sha256.New()
	var length [8]byte
	for _, part := range [][]byte{[]byte(topic), key, id} {
		binary.BigEndian.PutUint64(length[:], uint64(len(part)))
		h.Write(length[:])
		h.Write(part)
	}
	return h.Sum(nil)[:identityBytes]
}

// find checks the possibly unpublished outbox rows against their topics, counts the missing ones, and returns their identity hashes. Row
// numbers would not work, because the next read may use another order: rows are sorted by cmin, which a concurrent DELETE overwrites.
func (r *recovery) find(ctx context.Context) (missing *spill.Index, err error) {
	candidates, published := spill.New("", identityBytes, sorterMemory), spill.New("", identityBytes, sorterMemory)
	defer func() { _, _ = candidates.Close(), published.Close() }() // the sorters hold only temporary data
	reader, err := r.reader(ctx)
	if err != nil {
		return nil, err
	}
	defer reader.Close()
	dead, err := r.deadLetters(ctx, reader)
	if err != nil {
		return nil, err
	}
	names, err := r.readCandidates(ctx, candidates, dead)
	if err != nil {
		return nil, err
	}
	err = r.read(ctx, reader, names, r.bound.from, func(rec *kgo.Record) error {
		if id, ok := kafka.Header(rec, event.HeaderID); ok {
			return published.Add(identity(rec.Topic, rec.Key, id))
		}
		return nil // a record without an id header was not written by walferry
	})
	if err == nil {
		err = r.checkCovered(ctx, reader, dead)
	}
	if err != nil {
		return nil, err
	}
	if missing, err = spill.NewIndex("", identityBytes, identityBytes); err != nil {
		return nil, err
	}
	if r.report.Missing, err = join(candidates, published, missing); err != nil {
		_ = missing.Close() // the incomplete index is discarded anyway
		return nil, err
	}
	r.tell("%d of them are in no topic", r.report.Missing)
	return missing, nil
}

// readTimeout is how long a read may wait for data from the brokers while it has not reached the end of a partition.
const readTimeout = time.Minute

// reader returns a topic reader that waits for open Kafka transactions to end, and tells the user when it does.
func (r *recovery) reader(ctx context.Context) (*kafka.Reader, error) {
	opts, err := r.KafkaClient()
	if err != nil {
		return nil, err
	}
	return kafka.NewReader(ctx, opts, kafka.ReaderOptions{Timeout: readTimeout, Waits: func(topic string, partition int32, offset int64) {
		r.tell("waiting for an open transaction in partition %d of topic %s, from offset %d on. If it does not end: kafka-transactions.sh --bootstrap-server <broker> find-hanging --topic %[2]s", partition, topic, offset)
	}})
}

// read calls visit for each Kafka record in the named topics, starting at time from (zero: the beginning). It skips topics that do not exist.
func (r *recovery) read(ctx context.Context, reader *kafka.Reader, names []string, from time.Time, visit func(*kgo.Record) error) error {
	var exist []string
	for _, name := range names {
		n, err := reader.Partitions(ctx, name)
		if err != nil {
			return cmp.Or(context.Cause(ctx), err)
		}
		if n > 0 {
			exist = append(exist, name)
		}
	}
	return reader.Read(ctx, exist, from, visit, func(done, total int64) { r.progress(stageTopics, done, total) })
}

// readCandidates adds the identity hash of each possibly unpublished outbox row to the sorter, and returns the rows' topics. If a row can
// never be published, it fails before anything is changed, as a bridge would halt there too. `dlq skip` instead reports the row as lost.
func (r *recovery) readCandidates(ctx context.Context, to *spill.Sorter, dead deadletter.Set) (topics []string, err error) {
	router := route.New(r.RouteConfig())
	seen, broken, others, total := map[string]bool{}, error(nil), 0, int64(0)
	for i, t := range r.tables {
		q := r.query(i)
		q.Broken = func(e *table.RowError) error {
			switch {
			case dead.Has(t, []byte(e.ID)):
			case r.transaction != nil:
				r.reportLost(e)
			case broken == nil:
				broken = e
			default:
				others++
			}
			total++
			return nil
		}
		if err := ops.ReadMessages(ctx, r.snapshot, router, q, func(row *table.Row, m *route.Message) (err error) {
			if !dead.Has(t, row.Event.ID) {
				seen[m.Topic] = true
				err = to.Add(identity(m.Topic, m.Key, m.ID()))
			}
			total++
			r.progress(stageCandidates, total, r.report.Candidates)
			return err
		}); err != nil {
			return nil, err
		}
	}
	if others > 0 {
		broken = fmt.Errorf("%w (and %d more)", broken, others)
	}
	return slices.Sorted(maps.Keys(seen)), broken
}

// deadLetters reads this database's events from the dead-letter topic. They are assumed to fit in memory, since operators usually approve each one.
func (r *recovery) deadLetters(ctx context.Context, reader *kafka.Reader) (deadletter.Set, error) {
	dead := deadletter.Set{}
	return dead, r.read(ctx, reader, []string{r.Kafka.DeadLetterTopic}, time.Time{}, func(rec *kgo.Record) error {
		if database, _ := kafka.Header(rec, "walferry-database"); string(database) == r.Database.Name {
			dead.Add(rec)
		}
		return nil
	})
}

// join adds each event hash that is in candidates but not in published to missing, and returns how many it added. Rows with the same hash
// are either all missing or all present.
func join(candidates, published *spill.Sorter, missing *spill.Index) (n int64, err error) {
	next, stop := iter.Pull2(published.Sorted())
	defer stop()
	other, otherErr, more := next()
	for candidate, err := range candidates.Sorted() {
		for err == nil && otherErr == nil && more && bytes.Compare(other, candidate) < 0 {
			other, otherErr, more = next()
		}
		if err = cmp.Or(err, otherErr); err != nil {
			return 0, err
		}
		if more && bytes.Equal(other, candidate) {
			continue
		}
		n++
		if err := missing.Add(candidate); err != nil {
			return 0, err
		}
	}
	return n, nil
}
