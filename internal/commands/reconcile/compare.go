package reconcile

import (
	"errors"
	"slices"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/audit"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/lib/spill"
	"github.com/walferry/walferry/internal/table"
)

// Kind classifies a defect, which is a mismatch between an outbox table and its topic.
type Kind uint8

// The kinds of mismatch between outbox rows and records.
const (
	Missing    Kind = iota + 1 // an outbox row has no record, and retention or compaction cannot explain that
	Duplicated                 // a second or later record for the same outbox row
	Different                  // a record whose content differs from its outbox row
	OutOfOrder                 // an event's first record comes after a later event with the same key
	Updated                    // like Different, but the row was updated after it was sent. This is only a warning
)

// String returns the kind's name in reports.
func (k Kind) String() string {
	return [...]string{
		Missing:    "missing",
		Duplicated: "duplicated",
		Different:  "different",
		OutOfOrder: "out_of_order",
		Updated:    "updated",
	}[k]
}

// comparison compares outbox rows with records. The caller adds all rows and records, in any order, and then calls
// finish to find the mismatches. It uses bounded memory and spills to temporary files in dir. It accesses neither
// Postgres nor the broker.
//
// A row and a record belong to the same event if they have the same topic and id, because consumers identify events by
// id. Records without a row are only counted.
type comparison struct {
	dir string

	// sources describes each outbox table, and topics each topic. Rows and records refer to both by index.
	sources []ordering
	topics  []*topic

	// entries has the rows and the records, sorted by the hash of topic and event id.
	entries *spill.Sorter

	// suspects has the events that may be missing or out of order, sorted by key, topic and partition. They can be
	// judged only after all entries are paired, because the pairs show what may have expired.
	suspects *spill.Sorter

	// sparse has the records that lack a header. They can be judged only after firstUse is complete.
	sparse *spill.Sorter

	// defects has the mismatches, sorted by the tableoid and ctid of their rows.
	defects *spill.Sorter

	// toReport has the rows with a mismatch, and toRepair the missing rows. Both also have the rows that a repair makes
	// dead letters of.
	toReport, toRepair table.Places

	// buffer is reused for each entry that is encoded.
	buffer []byte

	// findings collects what corrects the totals. It is nil unless this is a repair with the audit on.
	findings *audit.Findings

	// owed is called for each row that is not accounted for. missing says that a repair publishes the row.
	owed func(r *row, missing bool)

	// headers is the result of namedHeaders.
	headers []string

	// firstUse has the offset of the first record that the bridge has sent with a header.
	firstUse map[headerUse]int64

	// added has the headers that some records lack only because the header is newer than they are.
	added partSet

	// differing counts the different records by the name of the part that differs.
	differing map[string]int64

	// mayRepeat counts the missing rows that consumers may have got from a record that is gone.
	mayRepeat int64

	// withForeign counts the rows whose id has only foreign records.
	withForeign int64

	// newestMissing is the highest transaction ID of the missing rows, or 0 if no row is missing.
	newestMissing uint64
}

// ordering says how reliably the order and age of an outbox table's rows can be determined.
type ordering struct {
	// slack is commitSlack if the rank of a row is its commit time, and otherwise 0. Ranks that differ by no more than
	// slack do not prove an order.
	slack uint64

	// updated says that the table has updates. The marks of polling are updates too.
	updated bool

	// undated says that xmin does not tell when a row was inserted, because of updates or wraparound.
	undated bool

	// polled says that a row that commits late is published after rows with a higher rank. Its record has no position
	// which could show that this order is right.
	polled bool

	// inferred says that the configuration does not name the order column. Writers may then commit in another order
	// than that of the ranks, so these prove no defect.
	inferred bool

	// parks says that park_keys is set, which promises that a retry of dead letters keeps the order.
	parks bool
}

func newComparison(dir string, memory int, headers ...string) *comparison {
	return &comparison{
		headers:   headers,
		firstUse:  map[headerUse]int64{},
		differing: map[string]int64{},
		dir:       dir,
		buffer:    make([]byte, max(entryWidth+partsWidth(headers), suspectWidth, sparseWidth)),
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
	r.code(encoder(c.buffer))
	return c.addEntry(r.parts)
}

// record adds a record to the comparison.
func (c *comparison) record(r *record) error {
	c.topics[r.topic].counts.Records++
	r.code(encoder(c.buffer))
	return c.addEntry(r.parts)
}

// addEntry adds the entry in the buffer, followed by its parts.
func (c *comparison) addEntry(p parts) error {
	copy(c.buffer[entryWidth:], p)
	return c.entries.Add(c.buffer[:entryWidth+partsWidth(c.headers)])
}

func (c *comparison) addSuspect(s *suspect) error {
	s.code(encoder(c.buffer))
	return c.suspects.Add(c.buffer[:suspectWidth])
}

// finish finds the mismatches among the outbox rows and records that were added. history holds past Postgres snapshots,
// oldest first. The step callback is called for each item processed, and can abort the comparison by returning an
// error.
func (c *comparison) finish(history []snapshot, step func() error) error {
	for _, t := range c.topics {
		t.fullCountXID = never
		for i := range t.partitions {
			t.partitions[i].first = -1
			t.partitions[i].firstXID = never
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

// defect counts a mismatch of row r, and keeps it for the report and the repair.
func (c *comparison) defect(f *defect, r *row) error {
	if f.kind == Different {
		if r.owns != ownsAlways { // the record may be that of another producer, so it does not show that the id was sent
			c.doubtUnless(r.state, int(r.source), r.minute)
		}
		for _, name := range c.partNames(f.parts) {
			c.differing[name]++
		}
	}
	if f.kind == Updated { // otherwise a repair would make the audit forget the change
		c.doubtUnless(r.state, int(r.source), r.minute)
	}
	c.topics[f.topic].counts.count(f.kind)
	f.relation = r.relation
	f.tuple = r.tuple
	c.toReport.Add(r.relation, r.tuple)
	if f.kind == Missing {
		c.toRepair.Add(r.relation, r.tuple)
	}
	f.code(encoder(c.buffer))
	return c.defects.Add(c.buffer[:defectWidth])
}

// defectIndex returns the mismatches found, indexed by the tableoid and ctid of their rows. It may be called once,
// after finish.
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
	c.topics[r.topic].counts.without(s)
	if s.Owed() {
		c.owed(r, false)
	}
}

// judgeSuspects decides which rows without a record are certainly missing rather than expired, and which events are out
// of order.
func (c *comparison) judgeSuspects(step func() error) error {
	var orders orders
	var s suspect
	return each(c.suspects, step, func(b []byte) error {
		s.code(decoder(b))
		t := c.topics[s.row.topic]
		source := c.sources[s.row.source]
		xid := s.row.xid
		if source.undated {
			xid = 0 // the row's age is unknown, so treat it as older than every other row
			if source.slack > 0 {
				s.row.rank = 0 // the commit time is looked up by the row's xmin, so it is equally unreliable
			}
		}
		certain := t.mustHold(s.row.partition, xid)
		if s.missing {
			return c.judgeAbsence(&s.row, certain)
		}
		return c.judgeOrder(&orders, &s, certain)
	})
}

// judgeAbsence decides whether a row without a record is missing, so that a repair publishes it. certain says that no
// record of the row can have expired.
func (c *comparison) judgeAbsence(r *row, certain bool) error {
	decision := delivery.RepairDecision{State: r.state, InDoubt: r.inDoubt, Settled: r.settled}
	known := decision.Given(certain)
	if !decision.Publishes(certain) {
		c.without(r, known)
		return nil
	}
	if known != delivery.NeverSent || r.mayRepeat {
		c.mayRepeat++
	}
	c.newestMissing = max(c.newestMissing, r.xid)
	c.owed(r, true)
	c.findings.Plan(int(r.source), r.minute)
	return c.defect(&defect{kind: Missing, topic: r.topic, partition: r.partition, offset: -1, otherOffset: -1}, r)
}

// judgeOrder decides whether the first record of an event is out of order. certain says that no earlier record of the
// event can have expired.
func (c *comparison) judgeOrder(orders *orders, s *suspect, certain bool) error {
	source := c.sources[s.row.source]
	counts := &c.topics[s.row.topic].counts
	before, late, known := orders.check(s, source)
	followsLaterEvent := before >= 0
	mayHaveCommittedLate := source.polled && !s.positioned
	mayBeExcused := !certain || mayHaveCommittedLate
	switch {
	case !known, followsLaterEvent && mayBeExcused:
		counts.OrderUnknown++
	case followsLaterEvent:
		return c.defect(&defect{
			kind:           OutOfOrder,
			topic:          s.row.topic,
			partition:      s.row.partition,
			offset:         s.offset,
			otherPartition: s.row.partition,
			otherOffset:    before,
		}, &s.row)
	case late && certain:
		counts.Late++
	}
	return nil
}

// parts has a short hash for each part of a record but its key: the value, the headers that the configuration does not
// name, and each header that it names. It tells how a record differs from its row. The hash of a header that the record
// lacks is the constant absent.
type parts string

const (
	partBytes       = 4
	absent    parts = "\x00\x00\x00\x00"

	// Indexes in parts, and bits of a partSet.
	valuePart        = 0
	otherHeadersPart = 1
	firstHeaderPart  = 2
	keyPart          = 63 // only in a partSet
)

// partSet has a bit for each part.
type partSet = uint64

func partsWidth(headers []string) int { return (firstHeaderPart + len(headers)) * partBytes }

func (p parts) at(i int) parts { return p[i*partBytes:][:partBytes] }

// namedHeaders returns the headers that are parts of their own: those which a change of the configuration can add to a
// record.
func namedHeaders(columns decode.Columns, sources []*config.Routing) (names []string) {
	for _, c := range columns {
		if c.Header != "" {
			names = append(names, c.Header)
		}
	}
	if slices.ContainsFunc(sources, func(r *config.Routing) bool { return r.Columns[decode.Role("tracecontext")] != "" }) {
		names = append(names, "traceparent", "tracestate", "baggage")
	}
	slices.Sort(names)
	names = slices.Compact(names)
	return names[:min(len(names), keyPart-firstHeaderPart)]
}

// differences returns the parts in which a record differs from a row. lacking is the subset of the named headers that
// only the row has.
func differences(r *row, k *record) (all, lacking partSet) {
	if r.key != k.key {
		all = 1 << keyPart
	}
	for i := range len(r.parts) / partBytes {
		if r.parts.at(i) == k.parts.at(i) {
			continue
		}
		all |= 1 << i
		if i >= firstHeaderPart && k.parts.at(i) == absent {
			lacking |= 1 << i
		}
	}
	return all, lacking
}

// partNames returns the names of parts, for reports.
func (c *comparison) partNames(set partSet) (names []string) {
	if set&(1<<keyPart) != 0 {
		names = append(names, "key")
	}
	for i, name := range slices.Concat([]string{"value", "other headers"}, c.headers) {
		if i >= firstHeaderPart {
			name = "header " + name
		}
		if set&(1<<i) != 0 {
			names = append(names, name)
		}
	}
	return names
}

// A record that only lacks a header may be older than that part of the configuration. The topic itself tells since when
// the header is published, with either source. After the first record that has it, one without it is a defect, such as
// from an instance that was not reloaded.

// headerUse names a header in the records of one table in one partition.
type headerUse struct {
	topic     uint32
	partition int32
	source    uint16
	part      int
}

// sparse is a record that is like its row, except that it lacks the headers in defect.parts.
type sparse struct {
	defect
	row row
}

const sparseWidth = defectWidth + 2 + 4

func (s *sparse) code(c *codec) {
	s.defect.code(c)
	c.uint16(&s.row.source)
	c.int32((*int32)(&s.row.minute))
}

// noteHeaders notes which headers a record has and lacks. The record must be like the row in all else.
func (c *comparison) noteHeaders(r *row, k *record) error {
	if !k.byCommand() { // a command may know a new configuration before the bridge does
		for i := firstHeaderPart; i < firstHeaderPart+len(c.headers); i++ {
			if k.parts.at(i) == absent {
				continue
			}
			use := headerUse{topic: k.topic, partition: k.partition, source: r.source, part: i}
			if first, seen := c.firstUse[use]; !seen || k.offset < first {
				c.firstUse[use] = k.offset
			}
		}
	}
	_, lacking := differences(r, k)
	if lacking == 0 {
		return nil
	}
	s := sparse{row: *r, defect: defect{
		relation:    r.relation,
		tuple:       r.tuple,
		kind:        Different,
		topic:       k.topic,
		partition:   k.partition,
		offset:      k.offset,
		otherOffset: -1,
		parts:       lacking,
	}}
	s.code(encoder(c.buffer))
	return c.sparse.Add(c.buffer[:sparseWidth])
}

// judgeSparse reports the records that lack a header although an earlier record has it.
func (c *comparison) judgeSparse(step func() error) error {
	return each(c.sparse, step, func(b []byte) error {
		var s sparse
		s.code(decoder(b))
		lacking := s.parts
		for i := firstHeaderPart; i < firstHeaderPart+len(c.headers); i++ {
			use := headerUse{topic: s.topic, partition: s.partition, source: s.row.source, part: i}
			if first, seen := c.firstUse[use]; !seen || s.offset < first {
				s.parts &^= 1 << i
			}
		}
		if s.parts == 0 {
			c.added |= lacking
			c.topics[s.topic].counts.BeforeHeader++
			return nil
		}
		s.row.relation = s.relation
		s.row.tuple = s.tuple
		return c.defect(&s.defect, &s.row)
	})
}

// missesRowWithForeign reports whether a row may count as missing because a record with its id counts as foreign.
func (c *comparison) missesRowWithForeign() bool { return c.withForeign > 0 && c.total().Missing > 0 }

// pair groups the outbox rows and records by topic and event id, and compares them within each group.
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
			k := record{parts: parts(b[entryWidth:])}
			k.code(decoder(b))
			return e.record(&k)
		}
		e.row(b)
		return nil
	})
	if err != nil {
		return err
	}
	return e.end()
}

// doubtUnless tells the audit that a row has no record, unless the state of the row explains why. A recorded delivery
// is no explanation, because the audit exists to check such records of delivery.
func (c *comparison) doubtUnless(s delivery.State, source int, minute audit.Minute) {
	unexplained := !s.Withheld() || s == delivery.LeftOut
	if unexplained && minute != noDoubt {
		c.findings.Doubt(source, minute)
	}
}
