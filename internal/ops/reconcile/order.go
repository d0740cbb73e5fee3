package reconcile

import "cmp"

// keyOrder checks that the events with one key appear in the right order in a Kafka partition. Only each event's first record counts,
// because a bridge may redeliver part of the stream.
//
// The expected order comes from the WAL positions in the record headers. If kafka.position_header is empty, it comes from each row's
// rank: its order column or commit time. WAL positions take priority, because sequence values are assigned before commit. Of two
// concurrent transactions, the one that commits later may have the lower value.
type keyOrder struct {
	topic     uint32
	partition int32
	key       uint64
	byCommand bool // a command has sent one of its records

	positioned bool // the field at holds the highest WAL position seen so far for this Kafka key
	at         position
	atOffset   int64

	ranked     bool // the field rank holds the highest row ordinal or commit time seen so far for this Kafka key
	source     uint16
	rank       uint64
	rankOffset int64
}

// check compares event s with the preceding events of the same Kafka key; a new key resets the state. before is the offset of an earlier
// record that should have come after s, or -1. known is false if s has neither a WAL position nor a rank (row ordinal or commit time).
// Rank differences of at most slack are ignored.
func (l *keyOrder) check(s *suspect, slack uint64) (before int64, known bool) {
	if l.topic != s.row.topic || l.partition != s.row.partition || l.key != s.row.key {
		*l = keyOrder{topic: s.row.topic, partition: s.row.partition, key: s.row.key}
	}
	before, known = -1, s.positioned || s.row.rank != 0
	switch {
	case s.positioned && l.positioned && l.at.system == s.at.system && s.at.compare(&l.at) < 0:
		before = l.atOffset
	case s.positioned: // in order, or from another Postgres cluster, whose WAL positions are not comparable
		l.positioned, l.at, l.atOffset = true, s.at, s.offset
	case l.ranked && l.source == s.row.source && s.row.rank < l.rank && l.rank-s.row.rank > slack:
		before = l.rankOffset
	}
	if s.row.rank != 0 && (!l.ranked || l.source != s.row.source || s.row.rank > l.rank) {
		l.ranked, l.source, l.rank, l.rankOffset = true, s.row.source, s.row.rank, s.offset
	}
	return before, known
}

func (p *position) compare(q *position) int {
	return cmp.Or(cmp.Compare(p.timeline, q.timeline), cmp.Compare(p.commit, q.commit), cmp.Compare(p.index, q.index))
}

// orders checks the order of what the bridge has sent, and apart from that the order of all first records, whoever has sent them.
type orders struct{ streamed, all keyOrder }

// check is keyOrder.check. late is true if s follows a later event, and one of them is from a command. That is a defect only if park_keys was to prevent it.
func (o *orders) check(s *suspect, of ordering) (before int64, late, known bool) {
	overtaken := int64(-1)
	if first := *s; !s.repeat {
		first.row.source = uint16(min(of.slack, 1)) // commands sort all tables into one order, so ranks of one kind can be compared
		overtaken, _ = o.all.check(&first, of.slack)
	}
	switch {
	case !s.command:
		before, known = o.streamed.check(s, of.slack)
		return before, overtaken >= 0 && (s.positioned || o.all.byCommand), known
	case s.retried && s.positioned && of.parks:
		return overtaken, false, true
	}
	o.all.byCommand = true
	return -1, overtaken >= 0, true
}
