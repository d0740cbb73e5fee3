package reconcile

import (
	"errors"

	"github.com/walferry/walferry/internal/spill"
)

// Kind classifies a defect, which is a mismatch between an outbox table and its Kafka topic.
type Kind uint8

// The kinds of mismatch between outbox rows and Kafka records.
const (
	Missing    Kind = iota + 1 // an outbox row has no Kafka record, and retention or compaction cannot explain that
	Duplicated                 // a second or later Kafka record for the same outbox row
	Different                  // a Kafka record whose content differs from its outbox row
	OutOfOrder                 // an event's first Kafka record comes after a later event with the same key
)

// String returns the kind's name in reports.
func (k Kind) String() string {
	return [...]string{Missing: "missing", Duplicated: "duplicated", Different: "different", OutOfOrder: "out_of_order"}[k]
}

// comparison compares outbox rows with Kafka records. The caller adds all rows and records, in any order, and then calls finish to find
// the mismatches. It uses bounded memory and spills to temporary files in dir. It accesses neither Postgres nor Kafka.
//
// A row and a record belong to the same event if they have the same topic and id, because consumers identify events by id. Records
// without a row are only counted.
type comparison struct {
	dir      string
	sources  []source
	topics   []*topic
	entries  *spill.Sorter // outbox rows and Kafka records, sorted by the hash of topic and event id
	suspects *spill.Sorter // events that may be missing or out of order, sorted by topic, partition and key
	defects  *spill.Sorter // the mismatches found, sorted by the tableoid and ctid of their rows
	buffer   []byte

	newestMissing uint64 // the highest transaction ID among the rows that are missing from Kafka
}

// source says how reliably the order and age of an outbox table's rows can be determined.
type source struct {
	slack   uint64 // commit times within this many microseconds do not prove an order; 0 if rows are not ordered by commit time
	undated bool   // xmin does not tell when the table's rows were inserted, because of updates or wraparound
}

func newComparison(dir string, memory int) *comparison {
	return &comparison{
		dir:      dir,
		entries:  spill.New(dir, entryWidth, memory/2),
		suspects: spill.New(dir, suspectWidth, memory/8*3),
		defects:  spill.New(dir, defectWidth, memory/8),
	}
}

// Close removes the temporary files.
func (c *comparison) Close() error {
	return errors.Join(c.entries.Close(), c.suspects.Close(), c.defects.Close())
}

// row adds an outbox row to the comparison. The row's topic must already be in c.topics.
func (c *comparison) row(r *row) error {
	c.topics[r.topic].counts.Rows++
	return c.add(c.entries, entryWidth, r.fields())
}

// record adds a Kafka record to the comparison.
func (c *comparison) record(r *record) error {
	c.topics[r.topic].counts.Records++
	return c.add(c.entries, entryWidth, r.fields())
}

func (c *comparison) add(to *spill.Sorter, width int, fields []any) error {
	c.buffer = pack(c.buffer, width, fields)
	return to.Add(c.buffer)
}

// finish finds the mismatches among the outbox rows and Kafka records that were added. history holds past Postgres snapshots, oldest
// first. The step callback is called for each item processed, and can abort the comparison by returning an error.
func (c *comparison) finish(history []snapshot, step func() error) error {
	for _, t := range c.topics {
		t.fullCountXID = never
		for i := range t.partitions {
			t.partitions[i].first, t.partitions[i].firstXID = -1, never
		}
	}
	if err := c.pair(step); err != nil {
		return err
	}
	for _, t := range c.topics {
		t.after = publishedAfter(t.fullCountXID, history)
		for i := range t.partitions {
			t.partitions[i].after = publishedAfter(t.partitions[i].firstXID, history)
		}
	}
	return c.judgeSuspects(step)
}

// total returns the sum of the topics' counts.
func (c *comparison) total() (sum Counts) {
	for _, t := range c.topics {
		sum.add(&t.counts)
	}
	return sum
}

// each calls step and then visit for every entry of s, in sorted order. If all calls succeed, it closes s.
func each(s *spill.Sorter, step func() error, visit func([]byte) error) error {
	for b, err := range s.Sorted() {
		if err == nil {
			err = step()
		}
		if err == nil {
			err = visit(b)
		}
		if err != nil {
			return err
		}
	}
	return s.Close()
}

// pair groups the outbox rows and Kafka records by topic and event id, and compares them within each group.
func (c *comparison) pair(step func() error) error {
	e := &group{comparison: c}
	err := each(c.entries, step, func(b []byte) error {
		id := identity(b[:len(identity{})])
		if id != e.id {
			if err := e.end(); err != nil {
				return err
			}
			*e = group{comparison: c, id: id, rows: e.rows[:0]}
		}
		if b[len(id)] == recordSide {
			var k record
			unpack(b, k.fields())
			return e.record(&k)
		}
		var r row
		unpack(b, r.fields())
		return e.row(r)
	})
	if err != nil {
		return err
	}
	return e.end()
}

// group collects the outbox rows and Kafka records that share a topic and event id.
type group struct {
	*comparison
	id        identity
	rows      []twin // the outbox rows with this event id; normally exactly one
	differing int    // the number of Kafka records whose content matches no row with their event id
	hasFirst  bool   // whether the field first holds a Kafka record
	first     record // the event's first Kafka record, ignoring those written by `walferry replay`
	places    int    // the number of partitions that hold the event, ignoring replays and repairs
	copy      suspect
}

// twin is an outbox row being matched with Kafka records. There is normally one per topic and event id, but ids may be reused.
type twin struct {
	row
	taken    bool // the row matches a Kafka record that is not from a replay
	replayed bool // the row matches a Kafka record written by `walferry replay`
}

// maxTwins is how many rows with the same topic and id are compared. Ids should be unique, and further rows are counted as unknown.
const maxTwins = 1000

func (e *group) row(r row) error {
	if len(e.rows) == maxTwins {
		e.topics[r.topic].counts.Unknown++
		return nil
	}
	e.rows = append(e.rows, twin{row: r})
	return nil
}

func (e *group) record(k *record) error {
	counts := &e.topics[k.topic].counts
	if k.replayed {
		counts.Replayed++
	}
	if len(e.rows) == 0 {
		counts.Pruned++
		return nil
	}
	t, same := e.match(k)
	switch {
	case !same:
		e.differing++
		if err := e.report(Different, t, k); err != nil {
			return err
		}
	case k.replayed:
		t.replayed = true
	case t.taken:
		if err := e.report(Duplicated, t, k); err != nil {
			return err
		}
	default:
		t.taken = true
		e.noteHeld(t, k)
	}
	if !e.hasFirst && !k.replayed {
		e.hasFirst, e.first = true, *k
	}
	e.noteFirstCopy(t, k)
	return nil
}

// match returns the outbox row with the same content as Kafka record k, preferring a row that is still unmatched. If no content matches,
// it returns another row with k's event id, and false.
func (e *group) match(k *record) (t *twin, same bool) {
	for i := range e.rows {
		if r := &e.rows[i]; r.content == k.content && (t == nil || t.taken && !r.taken) {
			t = r
		}
	}
	if t != nil {
		return t, true
	}
	for i := range e.rows {
		if t = &e.rows[i]; !t.taken {
			break
		}
	}
	return t, false
}

// noteHeld tracks each partition's oldest Kafka record that matches an outbox row. That record proves that later ones have not expired.
// Records deleted while the partition was being read are ignored, because later ones may have been deleted unread. Replayed and repaired
// records are ignored too, because they are not in commit order.
func (e *group) noteHeld(t *twin, k *record) {
	tp := e.topics[k.topic]
	p := &tp.partitions[k.partition]
	if len(e.rows) > 1 || k.repaired || k.offset < p.start || e.sources[t.source].undated {
		return
	}
	if p.first < 0 || k.offset < p.first {
		p.first, p.firstXID = k.offset, t.xid
	}
	if k.fullCount {
		tp.fullCountXID = min(tp.fullCountXID, t.xid)
	}
}

// noteFirstCopy remembers the event's first Kafka record in a partition, for the ordering check. It ignores replayed and repaired records.
func (e *group) noteFirstCopy(t *twin, k *record) {
	if k.replayed || k.repaired || e.places > 0 && e.copy.row.partition == k.partition {
		return
	}
	e.places++
	e.copy = suspect{row: t.row, offset: k.offset, at: k.at, positioned: k.positioned}
	e.copy.row.partition, e.copy.row.key = k.partition, k.key
}

func (e *group) report(kind Kind, t *twin, k *record) error {
	f := defect{kind: kind, topic: k.topic, partition: k.partition, offset: k.offset, otherOffset: -1}
	if e.hasFirst {
		f.otherPartition, f.otherOffset = e.first.partition, e.first.offset
	}
	return e.defect(&f, &t.row)
}

// end finishes one event id. It queues rows without a Kafka record for the expiry check, and the event's first record for the ordering
// check. Each record that matches no row accounts for one unmatched row, which then counts as different instead of missing. The order
// cannot be checked if rows share an id, or if the event was redelivered to another partition after partitions were added.
func (e *group) end() error {
	switch {
	case e.places == 1 && len(e.rows) == 1:
		if err := e.add(e.suspects, suspectWidth, e.copy.fields()); err != nil {
			return err
		}
	case e.places > 0:
		e.topics[e.copy.row.topic].counts.OrderUnknown += int64(len(e.rows))
	}
	for i := range e.rows {
		t := &e.rows[i]
		switch {
		case t.taken, t.replayed:
		case e.differing > 0:
			e.differing--
		case t.dead:
			e.topics[t.topic].counts.Unpublishable++
		default:
			s := suspect{row: t.row, missing: true}
			if err := e.add(e.suspects, suspectWidth, s.fields()); err != nil {
				return err
			}
		}
	}
	return nil
}

func (c *comparison) defect(f *defect, r *row) error {
	*c.topics[f.topic].counts.of(f.kind)++
	f.relation, f.tuple = r.relation, r.tuple
	return c.add(c.defects, defectWidth, f.fields())
}

// defectIndex returns the mismatches found, indexed by the tableoid and ctid of their rows. It may be called once, after finish.
func (c *comparison) defectIndex() (*spill.Index, error) {
	x, err := spill.NewIndex(c.dir, defectWidth, locationWidth)
	if err != nil {
		return nil, err
	}
	if err := each(c.defects, func() error { return nil }, x.Add); err != nil {
		return nil, errors.Join(err, x.Close())
	}
	return x, nil
}

// judgeSuspects decides which rows without a Kafka record are certainly missing rather than expired, and which events are out of order.
func (c *comparison) judgeSuspects(step func() error) error {
	var l keyOrder
	return each(c.suspects, step, func(b []byte) error {
		var s suspect
		unpack(b, s.fields())
		t, source, xid := c.topics[s.row.topic], c.sources[s.row.source], s.row.xid
		if source.undated {
			xid = 0 // the row's age is unknown, so treat it as older than every other row
			if source.slack > 0 {
				s.row.rank = 0 // the commit time is looked up by the row's xmin, so it is equally unreliable
			}
		}
		certain := t.mustHold(s.row.partition, xid)
		switch {
		case s.missing && certain:
			c.newestMissing = max(c.newestMissing, s.row.xid)
			return c.defect(&defect{kind: Missing, topic: s.row.topic, partition: s.row.partition, offset: -1, otherOffset: -1}, &s.row)
		case s.missing:
			t.counts.Unknown++
			return nil
		}
		before, known := l.check(&s, source.slack)
		switch {
		case !known, before >= 0 && !certain: // order unknown: nothing to order by, or an earlier record of this event may have expired
			t.counts.OrderUnknown++
		case before >= 0:
			return c.defect(&defect{
				kind: OutOfOrder, topic: s.row.topic, partition: s.row.partition, offset: s.offset,
				otherPartition: s.row.partition, otherOffset: before,
			}, &s.row)
		}
		return nil
	})
}
