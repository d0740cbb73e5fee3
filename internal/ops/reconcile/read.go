package reconcile

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/event"
	"github.com/walferry/walferry/internal/hint"
	"github.com/walferry/walferry/internal/kafka"
	"github.com/walferry/walferry/internal/ops"
	"github.com/walferry/walferry/internal/table"
	"github.com/walferry/walferry/route"
	kafkasink "github.com/walferry/walferry/sink/kafka"
)

// readDeadLetters loads the events of this database and slot from the dead-letter topic, so that their rows are not reported as missing.
func (w *run) readDeadLetters(ctx context.Context) error {
	name := w.o.Kafka.DeadLetterTopic
	n, err := w.reader.Partitions(ctx, name)
	if err != nil || n == 0 {
		return err
	}
	return w.reader.Read(ctx, []string{name}, time.Time{}, func(k *kgo.Record) error {
		database, _ := kafka.Header(k, "walferry-database")
		slot, _ := kafka.Header(k, "walferry-slot")
		if string(database) == w.o.Database.Name && string(slot) == w.o.Database.Slot {
			w.dead.Add(k)
		}
		return nil
	}, func(int64, int64) {})
}

// readTables reads the outbox tables and adds their rows to the comparison with Kafka. Rows that can never be published are only counted.
func (w *run) readTables(ctx context.Context) error {
	total, done := int64(0), int64(0)
	for i := range w.tables {
		n, err := w.snapshot.Count(ctx, w.query(i))
		if err != nil {
			return err
		}
		total += n
	}
	report, oldest, k := w.progress(StageTables), slices.Repeat([]uint64{never}, len(w.tables)), &kgo.Record{}
	for i := range w.tables {
		q, before := w.query(i), done
		q.Broken = func(*table.RowError) error {
			done++
			w.outside.Rows++
			w.outside.Unpublishable++
			return nil
		}
		if err := ops.ReadMessages(ctx, w.snapshot, w.router, q, func(t *table.Row, m *route.Message) error {
			done++
			report(done, total)
			oldest[i] = min(oldest[i], t.XID)
			kafkasink.SetRecord(k, m, k.Headers)
			r, err := w.row(ctx, uint64(done), t, k)
			if err != nil {
				return err
			}
			return w.comparison.row(r)
		}); err != nil {
			return err
		}
		w.rows = append(w.rows, TableResult{Table: where(w.tables[i]), Order: w.snapshot.Order(q).String(), Rows: done - before})
	}
	report(total, total)
	for i := range w.tables {
		if err := w.checkXIDs(ctx, i, oldest[i]); err != nil {
			return err
		}
	}
	if !w.readsAgain() {
		w.closeSnapshot(ctx)
	}
	return nil
}

// checkXIDs marks an outbox table as undated if updates or wraparound make xmin useless for telling a row's age. oldest is the table's lowest xmin.
func (w *run) checkXIDs(ctx context.Context, source int, oldest uint64) error {
	updates, reset, err := w.snapshot.Updates(ctx, w.query(source)) // read after the table scan, because Postgres statistics may lag by seconds
	if err != nil {
		return err
	}
	s, name := &w.comparison.sources[source], where(w.tables[source])
	_, next, _ := ops.SnapshotLimits(w.snapshot.XIDs)
	const so = "so their age is unknown. If anything has expired from a topic, none of its rows is called missing"
	switch {
	case updates > 0:
		s.undated = true
		w.hints = append(w.hints, fmt.Sprintf("rows of table %s were updated (%d times, says pg_stat_all_tables.n_tup_upd), %s. Do not update rows of an outbox. "+
			"Once that has stopped, and those rows are deleted: %s", name, updates, so, reset))
	case wrapped(oldest, next):
		s.undated = true
		w.hints = append(w.hints, fmt.Sprintf("rows of table %s may be more than 4,294,967,296 transactions old, %s. Delete old rows", name, so))
	}
	return nil
}

func (w *run) query(source int) table.Query {
	return table.Query{Table: w.tables[source], Source: source, OrderColumn: w.o.Database.Outbox[source].OrderColumn}
}

func where(t decode.Table) string { return t.Schema + "." + t.Name }

// parseCTID parses a ctid of the form "(block,index)" and packs it into one number.
func parseCTID(text string) (uint64, error) {
	block, n, _ := strings.Cut(strings.Trim(text, "()"), ",")
	b, err := strconv.ParseUint(block, 10, 32)
	i, err2 := strconv.ParseUint(n, 10, 16)
	if err = errors.Join(err, err2); err != nil {
		return 0, fmt.Errorf("a row's ctid: %w", err)
	}
	return b<<16 | i, nil
}

// row summarizes outbox row t, whose expected Kafka record is k, for the comparison. ordinal must increase with each row read from the table.
func (w *run) row(ctx context.Context, ordinal uint64, t *table.Row, k *kgo.Record) (*row, error) {
	number, err := w.topicNumber(ctx, k.Topic)
	if err != nil {
		return nil, err
	}
	tuple, err := parseCTID(t.CTID)
	if err != nil {
		return nil, err
	}
	for _, h := range k.Headers {
		w.compareHeader(h.Key)
	}
	id, _ := kafka.Header(k, event.HeaderID)
	r := &row{
		id: w.hash.identity(number, id), topic: number, relation: t.TableOID, tuple: tuple,
		content: w.content(number, k), key: w.hash.bytes(k.Key), xid: t.XID, source: uint16(t.Event.Source),
	}
	if n := len(w.comparison.topics[number].partitions); k.Key == nil && k.Partition < 0 || int(k.Partition) >= n {
		r.partition = anyPartition
	} else if n > 0 {
		r.partition = int32(w.partition(k, n))
	}
	switch w.snapshot.Order(w.query(t.Event.Source)) {
	case table.ByColumn:
		r.rank = ordinal
	case table.ByCommit:
		if !t.Event.Committed.IsZero() {
			r.rank = uint64(t.Event.Committed.UnixMicro())
		}
	}
	r.dead = w.dead.Has(w.tables[t.Event.Source], t.Event.ID)
	return r, nil
}

// commitSlack is the difference, in microseconds, that two commit times must exceed to prove the commit order. Closer times may be out of
// order, because a transaction reads the clock before it writes its commit record to the WAL.
const commitSlack = 1_000_000

// topicNumber returns a topic's index in comparison.topics. On first use, it fetches the topic's partition count and cleanup policy.
func (w *run) topicNumber(ctx context.Context, name string) (uint32, error) {
	if n, ok := w.topicNumbers[name]; ok {
		return n, nil
	}
	partitions, err := w.reader.Partitions(ctx, name)
	if err != nil {
		return 0, err
	}
	t := &topic{name: name, partitions: make([]partition, partitions)}
	if partitions > 0 {
		var known bool
		if t.compacted, known, err = w.reader.Compacted(ctx, name); err != nil {
			return 0, err
		}
		if !known {
			w.hints = append(w.hints, fmt.Sprintf("cleanup.policy of topic %s cannot be read, so no row is called missing there: grant the client DESCRIBE_CONFIGS on it", name))
		}
	}
	n := uint32(len(w.comparison.topics))
	w.comparison.topics, w.topicNumbers[name] = append(w.comparison.topics, t), n
	w.ignored = append(w.ignored, w.ignoredIn(name))
	return n, nil
}

// readTopics reads every topic that an outbox row is routed to, and adds its Kafka records to the comparison with the rows.
func (w *run) readTopics(ctx context.Context) error {
	var names []string
	for _, t := range w.comparison.topics {
		if len(t.partitions) > 0 {
			names = append(names, t.name)
		}
	}
	if err := w.reader.Read(ctx, names, time.Time{}, w.record, w.progress(StageTopics)); err != nil {
		return err
	}
	start, err := w.reader.Starts(ctx, names) // fetch log start offsets last, because Kafka may have deleted records before they were read
	if err != nil {
		return err
	}
	for name, starts := range start {
		t := w.comparison.topics[w.topicNumbers[name]]
		if len(starts) != len(t.partitions) {
			return morePartitions(name)
		}
		for p, at := range starts {
			t.partitions[p].start = at.Offset
		}
	}
	return w.checkAbsent(ctx)
}

// checkAbsent fails if a topic that was reported as nonexistent during the table scan exists now. A broker with stale metadata can cause that.
func (w *run) checkAbsent(ctx context.Context) error {
	for _, t := range w.comparison.topics {
		if len(t.partitions) > 0 {
			continue
		}
		n, err := w.reader.Partitions(ctx, t.name)
		if err != nil {
			return err
		}
		if n > 0 {
			return hint.Errorf("run it again", "topic %q exists, and did not when the tables were read", t.name)
		}
	}
	return nil
}

// record adds a Kafka record to the comparison with the outbox rows. A record without an event id header is only counted, as foreign.
func (w *run) record(k *kgo.Record) error {
	number := w.topicNumbers[k.Topic]
	t := w.comparison.topics[number]
	if int(k.Partition) >= len(t.partitions) {
		return morePartitions(k.Topic)
	}
	id, ours := kafka.Header(k, event.HeaderID)
	if !ours {
		t.counts.Foreign++
		return nil
	}
	r := record{
		id: w.hash.identity(number, id), topic: number, partition: k.Partition, offset: k.Offset,
		content: w.content(number, k), key: w.hash.bytes(k.Key), fullCount: w.fullCount(k, len(t.partitions)),
	}
	for _, h := range k.Headers {
		switch h.Key {
		case event.HeaderReplay:
			r.replayed = true
		case event.HeaderSource:
			r.repaired = string(h.Value) == event.SourceTable
		case w.o.Kafka.PositionHeader:
			if p, err := event.ParsePosition(string(h.Value)); err == nil {
				r.at, r.positioned = position{w.hash.bytes([]byte(p.SystemID)), p.Timeline, uint64(p.CommitLSN), p.Index}, true
			}
		}
	}
	return w.comparison.record(&r)
}

// fullCount reports whether k must have been published while its topic had all n partitions. That is so if k's key maps to k's partition
// with n partitions, but not with any smaller number.
func (w *run) fullCount(k *kgo.Record, n int) bool {
	if k.Key == nil {
		return false
	}
	byKey := &kgo.Record{Key: k.Key, Partition: route.AnyPartition}
	for fewer := int(k.Partition) + 1; fewer < n; fewer++ {
		if w.partition(byKey, fewer) == int(k.Partition) {
			return false
		}
	}
	return w.partition(byKey, n) == int(k.Partition)
}
