package reconcile

import (
	"context"
	"fmt"
	"slices"

	"github.com/walferry/walferry/event"
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/delivery/deadletter"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/plural"
	"github.com/walferry/walferry/internal/lib/tally"
	"github.com/walferry/walferry/internal/ops"
	"github.com/walferry/walferry/internal/proof/table"
	"github.com/walferry/walferry/route"
)

// readTables reads the outbox tables and adds their rows to the comparison with Kafka. Rows that can never be published, or are ignored, are only counted.
func (w *run) readTables(ctx context.Context) error {
	total, done := int64(0), int64(0)
	for _, q := range w.queries {
		n, err := w.snapshot.Count(ctx, q)
		if err != nil {
			return err
		}
		total += n
		w.rows = append(w.rows, TableResult{Table: q.Table.Schema + "." + q.Table.Name, Order: w.snapshot.Order(q).String(), Rows: n})
	}
	report, oldest := w.progress(StageTables), slices.Repeat([]uint64{never}, len(w.queries))
	former := delivery.FormerlyIgnoredIn(w.o.DB, w.values)
	err := ops.ReadMessages(ctx, w.snapshot, w.router, w.o.Ignoring(), w.queries, func(t *table.Row, m *route.Message, broken *table.RowError) error {
		if former.Pattern(t) != "" {
			w.formerlyIgnored++
		}
		done++
		if report(done, total); broken != nil {
			return w.poison(t, broken)
		}
		if m == nil {
			return w.ignore(t)
		}
		oldest[t.Event.Source] = min(oldest[t.Event.Source], t.XID)
		r, err := w.row(ctx, uint64(done), t, m)
		if err != nil {
			return err
		}
		return w.comparison.row(r)
	})
	if err != nil {
		return err
	}
	report(total, total)
	for i := range w.queries {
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
	updates, reset, err := w.snapshot.Updates(ctx, w.queries[source]) // read after the table scan, because Postgres statistics may lag by seconds
	if err != nil {
		return err
	}
	s, name := &w.comparison.sources[source], w.rows[source].Table
	_, next, _ := table.SnapshotLimits(w.snapshot.XIDs)
	const so = "so their age is unknown. If anything has expired from a topic, none of its rows is called missing"
	switch {
	case w.polled && (updates > 0 || w.o.Database.Outbox[source].Progress.Marks()): // a mark is an update
		s.undated = true
	case updates > 0:
		s.undated = true
		w.hints = append(w.hints, plural.Sprintf("rows of table %s were updated (%d time{|s}, says pg_stat_all_tables.n_tup_upd), %s. Do not update rows of an outbox. "+
			"Once that has stopped, and those rows are deleted: %s", name, updates, so, reset))
	case wrapped(oldest, next):
		s.undated = true
		w.hints = append(w.hints, fmt.Sprintf("rows of table %s may be more than 4,294,967,296 transactions old, %s. Delete old rows", name, so))
	}
	return nil
}

// row summarizes outbox row t, whose expected Kafka record is k, for the comparison. ordinal must increase with each row read from the table.
func (w *run) row(ctx context.Context, ordinal uint64, t *table.Row, k *route.Message) (*row, error) {
	number, err := w.topicNumber(ctx, k.Topic)
	if err != nil {
		return nil, err
	}
	for _, h := range k.Headers {
		w.compareHeader(h.Key)
	}
	r := &row{
		id: w.hash.identity(k.Topic, k.ID()), topic: number, relation: t.TableOID, tuple: t.Tuple, counted: w.sharesIDs && !t.HasUUID(),
		content: w.content(k), key: w.hash.bytes([]byte(k.Topic), k.Key), xid: t.XID, source: uint16(t.Event.Source),
	}
	r.parts = w.parts(k)
	if n := len(w.comparison.topics[number].partitions); k.Key == nil && k.Partition < 0 || int(k.Partition) >= n {
		r.partition = anyPartition
	} else if k.Partition >= 0 {
		r.partition = k.Partition
	} else if n > 0 {
		r.partition = w.reader.Partition(k.Key, n)
	}
	switch w.snapshot.Order(w.queries[t.Event.Source]) {
	case table.ByColumn:
		r.rank = ordinal
	case table.ByCommit:
		if !t.Event.Committed.IsZero() {
			r.rank = uint64(t.Event.Committed.UnixMicro())
		}
	}
	ruling, minute, err := w.see(t)
	if err != nil {
		return nil, err
	}
	if err := w.noteChange(r, t, ruling.State); err != nil {
		return nil, err
	}
	if w.comparison.topics[number].compacted {
		var lost bool
		ruling, lost, err = w.lastValues.Rule(ctx, ruling, &t.Event, k)
		w.contradicted = w.contradicted || lost
	}
	r.state = ruling.State
	r.inDoubt = ruling.InDoubt
	r.minute = minute
	return r, err
}

// commitSlack is the difference, in microseconds, that two commit times must exceed to prove the commit order. Closer times may be out of
// order, because a transaction reads the clock before it writes its commit record to the WAL.
const commitSlack = 1_000_000

// topicNumber returns a topic's index in comparison.topics. On first use, it fetches the topic's partition count and cleanup policy.
// Once there are many topics, further ones share the index of their group.
func (w *run) topicNumber(ctx context.Context, name string) (uint32, error) {
	if n, ok := w.topicNumbers[name]; ok {
		return n, nil
	}
	found, err := w.reader.Describe(ctx, name)
	if err != nil {
		return 0, err
	}
	if found.Group != "" && len(w.topicNumbers) >= tally.MaxTopics {
		name = found.Group
		if n, ok := w.topicNumbers[name]; ok {
			return n, nil
		}
	}
	t := &topic{name: name, partitions: make([]partition, found.Partitions), compacted: found.Compacted}
	if found.Assumed {
		w.hints = append(w.hints, fmt.Sprintf("cleanup.policy of topic %s cannot be read, so no row is called missing there: grant the client DESCRIBE_CONFIGS on it", name))
	}
	n := uint32(len(w.comparison.topics))
	w.comparison.topics, w.topicNumbers[name] = append(w.comparison.topics, t), n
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
	if err := w.reader.Read(ctx, broker.Range{Topics: names, Progress: w.progress(StageTopics)}, w.record); err != nil {
		return err
	}
	start, err := w.reader.Starts(ctx, names) // fetch log start offsets last, because Kafka may have deleted records before they were read
	if err != nil {
		return err
	}
	for p, offset := range start {
		t := w.comparison.topics[w.topicNumbers[p.Topic]]
		if int(p.Number) >= len(t.partitions) {
			return morePartitions(p.Topic)
		}
		t.partitions[p.Number].start = offset
	}
	return w.checkAbsent(ctx)
}

// checkAbsent fails if a topic that was reported as nonexistent during the table scan exists now. A broker with stale metadata can cause that.
func (w *run) checkAbsent(ctx context.Context) error {
	for _, t := range w.comparison.topics {
		if len(t.partitions) > 0 {
			continue
		}
		found, err := w.reader.Describe(ctx, t.name)
		if err != nil {
			return err
		}
		if found.Partitions > 0 {
			return hint.Errorf("run it again", "topic %q exists, and did not when the tables were read", t.name)
		}
	}
	return nil
}

// record adds a Kafka record to the comparison with the outbox rows. A record without an event id header is only counted, as foreign.
func (w *run) record(k *broker.Stored) error {
	number, own := w.topicNumbers[k.Topic]
	if !own {
		number = w.topicNumbers[k.Place().Topic]
	}
	t := w.comparison.topics[number]
	if int(k.Partition) >= len(t.partitions) {
		return morePartitions(k.Topic)
	}
	if !w.namer.Ours(&k.Message) {
		t.counts.Foreign++
		return nil
	}
	r := record{
		id: w.hash.identity(k.Topic, k.ID()), topic: number, partition: k.Partition, offset: k.Offset,
		content: w.content(&k.Message), key: w.hash.bytes([]byte(k.Topic), k.Key), fullCount: w.fullCount(k, len(t.partitions)),
	}
	r.parts = w.parts(&k.Message)
	for _, h := range k.Headers {
		switch h.Key {
		case event.HeaderReplay:
			r.replayed, r.retried = true, string(h.Value) == deadletter.ReplayID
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
func (w *run) fullCount(k *broker.Stored, n int) bool {
	if k.Key == nil {
		return false
	}
	for fewer := int(k.Partition) + 1; fewer < n; fewer++ {
		if w.reader.Partition(k.Key, fewer) == k.Partition {
			return false
		}
	}
	return w.reader.Partition(k.Key, n) == k.Partition
}
