package reconcile

import (
	"slices"

	"github.com/walferry/walferry/internal/delivery"
)

// group collects the outbox rows and records that share a topic and event id. It gets all rows first, and then the
// records by partition and offset.
type group struct {
	*comparison
	id identity

	// rows are the outbox rows with this id. Normally there is exactly one.
	rows []groupRow

	// differing counts the records whose content matches no row, apart from the ambiguous records.
	differing int

	// ambiguous has the records whose content matches no row, and that may belong to another table or producer.
	// They are counted as pruned, unless end gives them to a row.
	ambiguous []record

	// originals has the records that may have the content of the row before an update: see mayBeOriginal.
	originals []record

	// unchanged says that the bridge has sent the present content of the row.
	unchanged bool

	// first is the event's first record that is not a replay. It is valid only if hasFirst is true.
	first    record
	hasFirst bool

	// partitions counts the partitions in which the bridge has put the event. fromBridge is the bridge's first record
	// in the last of these partitions.
	partitions int
	fromBridge suspect

	// fromCommand is the event's first record if a command has sent that record. Otherwise it is zero.
	fromCommand suspect
}

// groupRow is an outbox row being matched with records. There is normally one per topic and event id, but ids may be
// reused.
type groupRow struct {
	row
	matched  bool // the row matches a record that is not from a replay
	replayed bool // the row matches a record written by `walferry replay`
	guessed  bool // it is matched by a record that names no table, and may be that of an equal row
}

// mayOwn reports whether k names the row's table, or none.
func (r *groupRow) mayOwn(k *record) bool {
	return k.table == delivery.AnyTable || k.table == delivery.TableOfSource(int(r.source))
}

// maxGroup is how many rows with the same topic and id are compared. Ids should be unique, and further rows are counted
// as unknown.
const maxGroup = 1000

// row adds the row of an encoded entry.
func (e *group) row(entry []byte) {
	e.rows = append(e.rows, groupRow{row: row{parts: parts(entry[entryWidth:])}})
	r := &e.rows[len(e.rows)-1].row
	r.code(decoder(entry))
	if len(e.rows) > maxGroup {
		e.without(r, r.state)
		e.rows = e.rows[:maxGroup]
	}
}

// record pairs a record with a row of the group, or reports it as a duplicate or as different.
func (e *group) record(k *record) error {
	counts := &e.topics[k.topic].counts
	if k.replayed {
		counts.Replayed++
	}
	t, same := e.match(k)
	if t == nil {
		counts.Pruned++
		return nil
	}
	if same {
		e.correctGuess(t, k)
		if !k.byCommand() {
			e.unchanged = true
		}
		if err := e.noteHeaders(&t.row, k); err != nil {
			return err
		}
	}
	switch {
	case !same && t.owns != ownsAlways:
		counts.Pruned++
		if len(e.ambiguous) < maxGroup {
			e.ambiguous = append(e.ambiguous, *k)
		}
		return nil
	case !same && e.mayBeOriginal(k):
		e.differing++
		e.originals = append(e.originals, *k)
	case !same:
		e.differing++
		if err := e.report(Different, t, k); err != nil {
			return err
		}
	case k.replayed:
		t.replayed = true
	case t.matched:
		if err := e.report(Duplicated, t, k); err != nil {
			return err
		}
	default:
		t.matched = true
		t.guessed = k.table == delivery.AnyTable
		e.noteOldest(t, k)
	}
	if !e.hasFirst && !k.replayed {
		e.hasFirst = true
		e.first = *k
	}
	e.noteFirstCopy(t, k)
	return nil
}

// match returns the outbox row with the same content as record k, preferring a row that is still unmatched. Next best
// is a row that only has more headers: see noteHeaders. If there is none, it returns another row with k's event id, and
// false. It returns nil if no row may own k.
func (e *group) match(k *record) (t *groupRow, same bool) {
	isBetter := func(r *groupRow) bool {
		isFirst := t == nil
		replacesMatched := !isFirst && t.matched && !r.matched
		return r.mayOwn(k) && (isFirst || replacesMatched)
	}

	for i := range e.rows {
		r := &e.rows[i]
		if r.content == k.content && isBetter(r) {
			t = r
		}
	}
	if t != nil {
		return t, true
	}
	for i := range e.rows {
		r := &e.rows[i]
		all, lacking := differences(&r.row, k)
		onlyLacksHeaders := lacking != 0 && all == lacking
		if onlyLacksHeaders && isBetter(r) {
			t = r
		}
	}
	if t != nil {
		return t, true
	}
	for i := range e.rows {
		if r := &e.rows[i]; r.mayOwn(k) && (t == nil || t.matched) {
			t = r
		}
	}
	return t, false
}

// correctGuess frees t for k, which names its table, if an earlier record that names none fits an equal row too.
func (e *group) correctGuess(t *groupRow, k *record) {
	if !t.guessed || k.table == delivery.AnyTable || k.replayed {
		return
	}
	for i := range e.rows {
		if other := &e.rows[i]; !other.matched && other.content == t.content {
			other.matched, other.guessed = true, true
			t.matched, t.guessed = false, false
			return
		}
	}
}

// noteOldest tracks each partition's oldest record that matches an outbox row. That record proves that later ones have
// not expired. Records deleted while the partition was being read are ignored, because later ones may have been deleted
// unread. Replayed and repaired records are ignored too, because they are not in commit order.
func (e *group) noteOldest(t *groupRow, k *record) {
	tp := e.topics[k.topic]
	p := &tp.partitions[k.partition]
	xidIsUnknown := len(e.rows) > 1 || e.sources[t.source].undated
	deletedMeanwhile := k.offset < p.start
	if xidIsUnknown || k.repaired || deletedMeanwhile {
		return
	}
	if p.first < 0 || k.offset < p.first {
		p.first = k.offset
		p.firstXID = t.xid
	}
	if k.fullCount {
		tp.fullCountXID = min(tp.fullCountXID, t.xid)
	}
}

// noteFirstCopy remembers the event's first record in a partition, for the ordering check. Replayed and repaired
// records are kept apart: they may be late without a defect.
func (e *group) noteFirstCopy(t *groupRow, k *record) {
	s := suspect{
		row:        t.row,
		offset:     k.offset,
		at:         k.at,
		positioned: k.positioned,
		command:    k.byCommand(),
		retried:    k.retried,
		repeat:     e.fromCommand.command,
	}
	s.row.partition = k.partition
	s.row.key = k.key
	if s.command && !s.repeat && e.partitions == 0 {
		e.fromCommand = s
	}
	redelivered := e.partitions > 0 && e.fromBridge.row.partition == k.partition
	if s.command || redelivered {
		return
	}
	e.partitions++
	e.fromBridge = s
}

func (e *group) report(kind Kind, t *groupRow, k *record) error {
	f := defect{kind: kind, topic: k.topic, partition: k.partition, offset: k.offset, otherOffset: -1}
	if kind == Different || kind == Updated {
		f.parts, _ = differences(&t.row, k)
	}
	if e.hasFirst && e.first != *k {
		f.otherPartition = e.first.partition
		f.otherOffset = e.first.offset
	}
	return e.defect(&f, &t.row)
}

// end finishes one event id. It queues rows without a record for the expiry check, and the event's first record for the
// ordering check. Each record that matches no row accounts for one unmatched row, which then counts as different
// instead of missing. The order cannot be checked if rows share an id, or if the event was redelivered to another
// partition after partitions were added.
func (e *group) end() error {
	if err := e.reportOriginals(); err != nil {
		return err
	}
	if e.fromCommand.command && len(e.rows) == 1 {
		if err := e.addSuspect(&e.fromCommand); err != nil {
			return err
		}
	}
	switch {
	case e.partitions == 1 && len(e.rows) == 1:
		if err := e.addSuspect(&e.fromBridge); err != nil {
			return err
		}
	case e.partitions > 0:
		e.topics[e.fromBridge.row.topic].counts.OrderUnknown += int64(len(e.rows))
	}
	for i := range e.rows {
		t := &e.rows[i]
		switch {
		case t.matched, t.replayed:
		case e.differing > 0:
			e.differing--
			if t.state.Owed() {
				e.owed(&t.row, false)
			}
		case e.ownsAmbiguous(t):
			e.topics[t.topic].counts.Pruned--
			if t.state.Owed() {
				e.owed(&t.row, false)
			}
			if err := e.reportAmbiguous(t); err != nil {
				return err
			}
		default:
			if len(e.ambiguous) > 0 && !t.state.Withheld() {
				e.withForeign++
				t.mayRepeat = true // the record may be the row's, in a former format
			}
			s := suspect{row: t.row, missing: true}
			if err := e.addSuspect(&s); err != nil {
				return err
			}
		}
	}
	return nil
}

// mayBeOriginal reports whether a record that differs from its row may have been sent before an update. The bridge
// sends a row with only one content, but a command may have sent it again between two updates.
func (e *group) mayBeOriginal(k *record) bool {
	if len(e.rows) != 1 || len(e.originals) == maxGroup || !updateExplains(&e.rows[0].row, k) {
		return false
	}
	return len(e.originals) == 0 || k.byCommand() || k.content == e.originals[0].content
}

// reportOriginals reports the records that mayBeOriginal has accepted, once all records of the event are known.
func (e *group) reportOriginals() error {
	for i := range e.originals {
		k := &e.originals[i]
		kind := Duplicated
		switch {
		case e.unchanged: // the bridge has sent the present content, so no update explains this record
			kind = Different
		case i == 0:
			kind = Updated
		case k.replayed:
			continue
		}
		if err := e.report(kind, &e.rows[0], k); err != nil {
			return err
		}
	}
	return nil
}

// ownsAmbiguous reports whether an ambiguous record counts as that of t, which has no other record. A repair then does
// not publish the update.
func (e *group) ownsAmbiguous(t *groupRow) bool {
	needsRecord := !t.state.Withheld() && !t.settled
	mayBeUpdated := t.owns == ownsAsChanged || t.owns == ownsIfUpdated && e.sources[t.source].updated
	return len(e.ambiguous) > 0 && needsRecord && mayBeUpdated
}

// reportAmbiguous gives one of the ambiguous records to t. It prefers a record that an update explains.
func (e *group) reportAmbiguous(t *groupRow) error {
	kind := Updated
	i := slices.IndexFunc(e.ambiguous, func(k record) bool { return updateExplains(&t.row, &k) })
	if i < 0 {
		kind = Different
		i = 0
	}
	own := e.ambiguous[i]
	e.ambiguous = slices.Delete(e.ambiguous, i, i+1)
	return e.report(kind, t, &own)
}
