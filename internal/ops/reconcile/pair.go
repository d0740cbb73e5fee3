package reconcile

import "github.com/walferry/walferry/internal/delivery"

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
			k := record{parts: parts(b[entryWidth:])}
			unpack(b, k.fields())
			return e.record(&k)
		}
		r := row{parts: parts(b[entryWidth:])}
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
	early     suspect  // the first record, if a command has sent it
	strangers []record // records with the id of a row and other content, which may be those of another table
	originals []record // records that may have the content of the row before an update; see mayBeOriginal
	unchanged bool     // the bridge has sent the present content of the row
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
		e.without(&r, r.state)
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
	if same {
		if !k.replayed && !k.repaired {
			e.unchanged = true
		}
		if err := e.noteHeaders(&t.row, k); err != nil {
			return err
		}
	}
	switch {
	case !same && t.counted:
		if counts.Pruned++; len(e.strangers) < maxTwins {
			e.strangers = append(e.strangers, *k)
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

// match returns the outbox row with the same content as Kafka record k, preferring a row that is still unmatched. Next best is a row
// that only has more headers: see noteHeaders. If there is none, it returns another row with k's event id, and false.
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
		r := &e.rows[i]
		if all, lacking := differences(&r.row, k); lacking != 0 && all == lacking && (t == nil || t.taken && !r.taken) {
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

// noteFirstCopy remembers the event's first Kafka record in a partition, for the ordering check. Replayed and repaired records are
// kept apart: they may be late without a defect.
func (e *group) noteFirstCopy(t *twin, k *record) {
	s := suspect{row: t.row, offset: k.offset, at: k.at, positioned: k.positioned, command: k.replayed || k.repaired, retried: k.retried, repeat: e.early.command}
	s.row.partition, s.row.key = k.partition, k.key
	if s.command && !s.repeat && e.places == 0 {
		e.early = s
	}
	if k.replayed || k.repaired || e.places > 0 && e.copy.row.partition == k.partition {
		return
	}
	e.places++
	e.copy = s
}

func (e *group) report(kind Kind, t *twin, k *record) error {
	f := defect{kind: kind, topic: k.topic, partition: k.partition, offset: k.offset, otherOffset: -1}
	if kind == Different || kind == Updated {
		f.parts, _ = differences(&t.row, k)
	}
	if e.hasFirst && e.first != *k {
		f.otherPartition, f.otherOffset = e.first.partition, e.first.offset
	}
	return e.defect(&f, &t.row)
}

// end finishes one event id. It queues rows without a Kafka record for the expiry check, and the event's first record for the ordering
// check. Each record that matches no row accounts for one unmatched row, which then counts as different instead of missing. The order
// cannot be checked if rows share an id, or if the event was redelivered to another partition after partitions were added.
func (e *group) end() error {
	if err := e.reportOriginals(); err != nil {
		return err
	}
	if e.early.command && len(e.rows) == 1 {
		if err := e.add(e.suspects, suspectWidth, e.early.fields()); err != nil {
			return err
		}
	}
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
			if e.differing--; t.state.Owed() {
				e.owed(&t.row, false)
			}
		case e.ownsStranger(t):
			if e.topics[t.topic].counts.Pruned--; t.state.Owed() {
				e.owed(&t.row, false)
			}
			kind := Different
			if updateExplains(&t.row, &e.strangers[0]) {
				kind = Updated
			}
			if err := e.report(kind, t, &e.strangers[0]); err != nil {
				return err
			}
			e.strangers = e.strangers[1:]
		default:
			s := suspect{row: t.row, missing: true}
			if err := e.add(e.suspects, suspectWidth, s.fields()); err != nil {
				return err
			}
		}
	}
	return nil
}

// ownsStranger reports whether a record with the id of t and other content counts as t's. It does if the topic must have a record of t. It also does if
// t may have been updated, so that a repair does not publish the update.
func (e *group) ownsStranger(t *twin) bool {
	mustHaveRecord := t.state == delivery.Delivered && !t.inDoubt && e.topics[t.topic].complete()
	mayBeUpdated := t.state.Owed() && e.sources[t.source].undated
	return len(e.strangers) > 0 && (mustHaveRecord || mayBeUpdated)
}
