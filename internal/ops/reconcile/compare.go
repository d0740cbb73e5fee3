package reconcile

import (
	"errors"

	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/lib/spill"
	"github.com/walferry/walferry/internal/proof/audit"
)

// Kind classifies a defect, which is a mismatch between an outbox table and its Kafka topic.
type Kind uint8

// The kinds of mismatch between outbox rows and Kafka records.
const (
	Missing    Kind = iota + 1 // an outbox row has no Kafka record, and retention or compaction cannot explain that
	Duplicated                 // a second or later Kafka record for the same outbox row
	Different                  // a Kafka record whose content differs from its outbox row
	OutOfOrder                 // an event's first Kafka record comes after a later event with the same key
	Updated                    // like Different, but the row was updated after it was sent. This is only a warning
)

// String returns the kind's name in reports.
func (k Kind) String() string {
	return [...]string{Missing: "missing", Duplicated: "duplicated", Different: "different", OutOfOrder: "out_of_order", Updated: "updated"}[k]
}

// comparison compares outbox rows with Kafka records. The caller adds all rows and records, in any order, and then calls finish to find
// the mismatches. It uses bounded memory and spills to temporary files in dir. It accesses neither Postgres nor Kafka.
//
// A row and a record belong to the same event if they have the same topic and id, because consumers identify events by id. Records
// without a row are only counted.
type comparison struct {
	dir      string
	sources  []ordering
	topics   []*topic
	entries  *spill.Sorter // outbox rows and Kafka records, sorted by the hash of topic and event id
	suspects *spill.Sorter // events that may be missing or out of order, sorted by topic, partition and key
	defects  *spill.Sorter // the mismatches found, sorted by the tableoid and ctid of their rows
	sparse   *spill.Sorter // records that lack a header
	buffer   []byte
	findings *audit.Findings // nil except during a repair with the audit on

	// owed is called for each row that is not accounted for. missing says that a repair publishes it.
	owed func(r *row, missing bool)

	headers   []string            // see namedHeaders
	firstUse  map[headerUse]int64 // the offset of the first record with the header
	added     partSet             // the headers that are newer than some records
	differing map[string]int64    // the number of different records, by the name of a part

	mayRepeat     int64  // how many missing rows are only in doubt, because their records may have expired
	newestMissing uint64 // the highest transaction ID among the rows that are missing from Kafka
}

// ordering says how reliably the order and age of an outbox table's rows can be determined.
type ordering struct {
	slack   uint64 // commit times within this many microseconds do not prove an order; 0 if rows are not ordered by commit time
	undated bool   // xmin does not tell when the table's rows were inserted, because of updates or wraparound
	polled  bool   // a row that commits late is published after rows with a higher rank, and its record has no position to prove that right
	parks   bool   // park_keys promises that a retry keeps the order
}

func newComparison(dir string, memory int, headers ...string) *comparison {
	return &comparison{
		headers:   headers,
		firstUse:  map[headerUse]int64{},
		differing: map[string]int64{},
		dir:       dir,
		owed:      func(*row, bool) {},
		entries:   spill.New(dir, entryWidth+partsWidth(headers), memory/2),
		suspects:  spill.New(dir, suspectWidth, memory/8*3),
		defects:   spill.New(dir, defectWidth, memory/16),
		sparse:    spill.New(dir, sparseWidth, memory/16),
	}
}

// Close removes the temporary files.
func (c *comparison) Close() error {
	return errors.Join(c.entries.Close(), c.suspects.Close(), c.defects.Close(), c.sparse.Close())
}

// row adds an outbox row to the comparison. The row's topic must already be in c.topics.
func (c *comparison) row(r *row) error {
	c.topics[r.topic].counts.Rows++
	return c.addEntry(r.fields(), r.parts)
}

// record adds a Kafka record to the comparison.
func (c *comparison) record(r *record) error {
	c.topics[r.topic].counts.Records++
	return c.addEntry(r.fields(), r.parts)
}

func (c *comparison) addEntry(fields []any, p parts) error {
	c.buffer = pack(c.buffer, entryWidth+partsWidth(c.headers), fields)
	copy(c.buffer[entryWidth:], p)
	return c.entries.Add(c.buffer)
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
	if err := c.judgeSparse(step); err != nil {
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

func (c *comparison) defect(f *defect, r *row) error {
	if f.kind == Different {
		if r.counted { // the record may be that of another table, so it does not show that the id was sent
			c.doubtUnless(r.state, int(r.source), r.minute)
		}
		for _, name := range c.partNames(f.parts) {
			c.differing[name]++
		}
	}
	if f.kind == Updated { // otherwise a repair would make the audit forget the change
		c.doubtUnless(r.state, int(r.source), r.minute)
	}
	*c.topics[f.topic].counts.of(f.kind)++
	f.relation, f.tuple = r.relation, r.tuple
	return c.add(c.defects, defectWidth, f.fields())
}

// defectIndex returns the mismatches found, indexed by the tableoid and ctid of their rows. It may be called once, after finish.
func (c *comparison) defectIndex() (*spill.Index, error) {
	x := spill.NewIndex(c.dir, defectWidth, locationWidth)
	if err := each(c.defects, func() error { return nil }, x.Add); err != nil {
		return nil, errors.Join(err, x.Close())
	}
	return x, nil
}

// without counts a row that has no record, and is not missing.
func (c *comparison) without(r *row, s delivery.State) {
	c.doubtUnless(s, int(r.source), r.minute)
	if c.topics[r.topic].counts.without(s); s.Owed() {
		c.owed(r, false)
	}
}

// judgeSuspects decides which rows without a Kafka record are certainly missing rather than expired, and which events are out of order.
func (c *comparison) judgeSuspects(step func() error) error {
	var orders orders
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
		ruling := delivery.Ruling{State: s.row.state, InDoubt: s.row.inDoubt}
		switch known := s.row.state.Given(certain); {
		case s.missing && ruling.Publishes(certain):
			if known != delivery.NeverSent {
				c.mayRepeat++
			}
			c.newestMissing = max(c.newestMissing, s.row.xid)
			c.owed(&s.row, true)
			return c.defect(&defect{kind: Missing, topic: s.row.topic, partition: s.row.partition, offset: -1, otherOffset: -1}, &s.row)
		case s.missing:
			c.without(&s.row, known)
			return nil
		}
		switch before, late, known := orders.check(&s, source); {
		case !known, before >= 0 && (!certain || source.polled && !s.positioned): // order unknown: nothing to order by, or an earlier record of this event may have expired
			t.counts.OrderUnknown++
		case before >= 0:
			return c.defect(&defect{
				kind: OutOfOrder, topic: s.row.topic, partition: s.row.partition, offset: s.offset,
				otherPartition: s.row.partition, otherOffset: before,
			}, &s.row)
		case late && certain:
			t.counts.Late++
		}
		return nil
	})
}
