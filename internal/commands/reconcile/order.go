package reconcile

// keyOrder checks that the events with one key appear in the right order in a partition. Only each event's first record
// counts, because a bridge may redeliver part of the stream.
//
// The expected order comes from the WAL positions in the record headers. If kafka.position_header is empty, it comes
// from each row's rank: its order column or commit time. WAL positions take priority, because sequence values are
// assigned before commit. Of two concurrent transactions, the one that commits later may have the lower value.
type keyOrder struct {
	// topic, partition and key say whose events the other fields describe.
	topic     uint32
	partition int32
	key       uint64

	// byCommand says that a command has sent one of the key's records so far.
	byCommand bool

	// at is the highest WAL position so far, and atOffset the offset of its record. Both are valid only if positioned
	// is true.
	positioned bool
	at         position
	atOffset   int64

	// highest is the row with the highest rank so far, and rankOffset the offset of its record. Both are valid only if
	// ranked is true, and can be compared only with rows of the same source.
	ranked     bool
	highest    row
	rankOffset int64
}

// check compares event s with the preceding events of the same key; a new key resets the state. before is the offset of
// an earlier record that should have come after s, or -1. known is false if s has neither a WAL position nor a rank
// (order column or commit time). Rank differences of at most slack are ignored.
func (l *keyOrder) check(s *suspect, slack uint64) (before int64, known bool) {
	if l.topic != s.row.topic || l.partition != s.row.partition || l.key != s.row.key {
		*l = keyOrder{topic: s.row.topic, partition: s.row.partition, key: s.row.key}
	}
	hasRank := s.row.rank != 0
	positionsCompare := s.positioned && l.positioned && l.at.system == s.at.system
	ranksCompare := l.ranked && l.highest.source == s.row.source
	before = -1
	switch {
	case positionsCompare && s.at.compare(&l.at) < 0:
		before = l.atOffset
	case s.positioned: // in order, or from another Postgres cluster, whose WAL positions are not comparable
		l.positioned = true
		l.at = s.at
		l.atOffset = s.offset
	case ranksCompare && s.row.precedes(&l.highest, slack):
		before = l.rankOffset
	}
	isHighest := !ranksCompare || l.highest.precedes(&s.row, 0)
	if hasRank && isHighest {
		l.ranked = true
		l.highest = s.row
		l.rankOffset = s.offset
	}
	return before, s.positioned || hasRank
}

// orders checks two orders of each key.
type orders struct {
	// streamed gets the records of the bridge. A wrong order among these records is a defect.
	streamed keyOrder

	// all gets the first record of each event, from the bridge or from a command. This is the order that consumers see.
	all keyOrder
}

// check is keyOrder.check. late is true if s follows a later event, and one of them is from a command. That is a defect
// only if park_keys was to prevent it.
func (o *orders) check(s *suspect, of ordering) (before int64, late, known bool) {
	overtaken := int64(-1)
	if !s.repeat {
		// Commands sort all tables into one order. So the ranks of different tables can be compared if they are of one
		// kind, and the kind takes the place of the table: 0 for order columns, 1 for commit times.
		first := *s
		first.row.source = uint16(min(of.slack, 1))
		overtaken, _ = o.all.check(&first, of.slack)
	}
	switch {
	case !s.command:
		judged := *s
		if of.inferred {
			judged.row.rank = 0
		}
		before, known = o.streamed.check(&judged, of.slack)
		return before, overtaken >= 0 && (s.positioned || o.all.byCommand), known
	case s.retried && s.positioned && of.parks:
		return overtaken, false, true
	}
	o.all.byCommand = true
	return -1, overtaken >= 0, true
}
