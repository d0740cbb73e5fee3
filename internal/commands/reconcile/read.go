package reconcile

import (
	"context"
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/walferry/walferry/internal/commands"
	"github.com/walferry/walferry/internal/delivery/ignored"
	"github.com/walferry/walferry/internal/lib/plural"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/internal/table"
)

// countRows returns the name, the order and the number of rows of each table.
func countRows(ctx context.Context, snapshot *table.Snapshot, queries []table.Query) (tables []TableResult, _ error) {
	for _, q := range queries {
		n, err := snapshot.Count(ctx, q)
		if err != nil {
			return nil, err
		}
		name := q.Table.Schema + "." + q.Table.Name
		tables = append(tables, TableResult{Table: name, Order: snapshot.Order(q).String(), Rows: n})
	}
	return tables, nil
}

func (w *run) totalRows() (total int64) {
	for _, t := range w.tables {
		total += t.Rows
	}
	return total
}

// orderings returns the ordering of each table. Whether a table is undated is known only after it is read: see
// checkXIDs.
func (o *Options) orderings(snapshot *table.Snapshot, queries []table.Query, polled bool) (sources []ordering) {
	for i, q := range queries {
		outbox := o.DB.Database.Outbox[i]
		s := ordering{polled: polled, inferred: o.DB.OrderOf(outbox).Inferred, parks: outbox.ParkKeys}
		if snapshot.Order(q) == table.ByCommit {
			s.slack = commitSlack
		}
		sources = append(sources, s)
	}
	return sources
}

// readTables adds the rows of the outbox tables to the comparison. Rows that can never be published, or are ignored,
// are only counted.
func (w *run) readTables(ctx context.Context) error {
	var done int64
	total := w.totalRows()
	report := w.progress(StageTables)
	oldest := slices.Repeat([]uint64{never}, len(w.queries))
	former := ignored.FormerIn(w.o.DB, w.recorded.values)
	err := commands.ReadMessages(ctx, w.frame.Snapshot, w.router, w.o.DB.Ignoring(), table.Ranked(w.queries), func(t *table.Row, m *route.Message, broken *table.RowError) error {
		if former.Pattern(t) != "" {
			w.account.formerlyIgnored++
		}
		done++
		report(done, total)
		if broken != nil {
			return w.poison(t, broken)
		}
		if m == nil {
			return w.ignore(t)
		}
		oldest[t.Event.Source] = min(oldest[t.Event.Source], t.XID)
		return w.row(ctx, t, m)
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
	return nil
}

// checkXIDs marks an outbox table as undated if updates or wraparound make xmin useless for telling a row's age. oldest
// is the table's lowest xmin.
func (w *run) checkXIDs(ctx context.Context, source int, oldest uint64) error {
	// The statistics are read after the table, because they may lag by seconds.
	updates, reset, err := w.frame.Snapshot.Updates(ctx, w.queries[source])
	if err != nil {
		return err
	}
	s := &w.comparison.sources[source]
	name := w.tables[source].Table
	_, next, _ := table.SnapshotLimits(w.frame.Snapshot.XIDs)
	const so = "so their age is unknown. If anything has expired from a topic, none of its rows is called missing"
	marks := w.recorded.polled && w.o.DB.Database.Outbox[source].Progress.Marks()
	s.updated = updates > 0 || marks // a mark is an update
	switch {
	case s.updated && w.recorded.polled:
		s.undated = true
	case s.updated:
		s.undated = true
		w.hints = append(w.hints, plural.Sprintf("rows of table %s were updated (%d time{|s}, says pg_stat_all_tables.n_tup_upd), %s. Do not update rows of an outbox. "+
			"Once that has stopped, and those rows are deleted: %s", name, updates, so, reset))
	case wrapped(oldest, next):
		s.undated = true
		w.hints = append(w.hints, fmt.Sprintf("rows of table %s may be more than 4,294,967,296 transactions old, %s. Delete old rows", name, so))
	}
	return nil
}

// row adds outbox row t, whose expected record is k, to the comparison.
func (w *run) row(ctx context.Context, t *table.Row, k *route.Message) error {
	number, err := w.topicNumber(ctx, k.Topic)
	if err != nil {
		return err
	}
	for _, h := range k.Headers {
		w.content.compareHeader(h.Key)
	}
	sums := w.content.hash(k)
	r := row{
		id:        w.content.identity(k.Topic, k.ID()),
		source:    uint16(t.Event.Source),
		topic:     number,
		partition: w.partitionOf(k, len(w.comparison.topics[number].partitions)),
		relation:  t.TableOID,
		tuple:     t.Tuple,
		content:   sums.content,
		key:       sums.key,
		parts:     sums.parts,
		xid:       t.XID,
	}
	switch w.frame.Snapshot.Order(w.queries[t.Event.Source]) {
	case table.ByColumn:
		rank := table.RankOf(t)
		r.rank = binary.BigEndian.Uint64(rank[:])
		r.tiebreak = [tiebreakWidth]byte(rank[8:])
	case table.ByCommit:
		if !t.Event.Committed.IsZero() {
			r.rank = uint64(t.Event.Committed.UnixMicro())
		}
	}
	decision, facts, err := w.decide(t)
	if err != nil {
		return err
	}
	r.minute = w.see(t, decision, facts)
	r.mayRepeat = w.mayRepeat(t, facts)
	r.owns = w.ownershipOf(t, facts)
	if err := w.noteChange(&r, t, decision.State); err != nil {
		return err
	}
	if w.comparison.topics[number].compacted {
		var lost bool
		decision, lost, err = w.recorded.lastValues.Rule(ctx, decision, &t.Event, k)
		if err != nil {
			return err
		}
		w.account.contradicted = w.account.contradicted || lost
	}
	r.state = decision.State
	r.inDoubt = decision.InDoubt
	r.settled = decision.Settled
	return w.comparison.row(&r)
}

// partitionOf returns the partition that a message would go to now, in a topic with so many partitions.
func (w *run) partitionOf(m *route.Message, partitions int) int32 {
	switch {
	case int(m.Partition) >= partitions: // the row names a partition that does not exist
		return anyPartition
	case m.Partition >= 0:
		return m.Partition
	case m.Key == nil:
		return anyPartition
	case partitions == 0: // the topic does not exist
		return 0
	}
	return w.reader.Partition(m.Key, partitions)
}

// commitSlack is the difference, in microseconds, that two commit times must exceed to prove the commit order. Closer
// times may be out of order, because a transaction reads the clock before it writes its commit record to the WAL.
const commitSlack = 1_000_000
