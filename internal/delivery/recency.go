package delivery

import (
	"cmp"

	"github.com/walferry/walferry/checkpoint"
	"github.com/walferry/walferry/decode"
)

// evidence is what is known about an event for a compacted topic, and about its key. A pointer is nil if there is no such thing.
type evidence struct {
	ev    *decode.Event
	known State
	own   names
	row   *ranked // the event's

	last              *lastRecord // of the key
	lastRow           *ranked     // the row of that record
	newest, delivered *ranked     // the newest row of the key, and the newest that is known to be delivered

	thinned  bool // records of the topic are gone
	expires  bool // see broker.Topic
	inOrder  bool // if the bridge had sent the event, the topic would still have it
	updated  bool // the ranks of the rows may be wrong
	ownTimes bool // see database.Settings.OwnTimes
	index    []checkpoint.Entry
}

// recency weighs the evidence, the most exact first.
func (e *evidence) recency() Recency {
	at, last := e.ev.Position, e.last
	switch {
	case last == nil && e.updated && (e.compare(e.newest) != 0 || e.compare(e.delivered) != 0):
		return Unordered
	case last == nil:
	case last.Names.Identity == e.own.Identity:
		return Last
	case last.Fresh:
		return Older
	case at.InWAL() && last.Commit != 0 && last.Cluster == digest([]byte(at.SystemID)):
		if SinceEvent(e.ev).before(Since{timeline: last.Timeline, commit: last.Commit, index: last.Index}) {
			return Older
		}
		return Newer
	case e.updated:
		return Unordered
	case e.inOrder && last.Streamed: // a lower transaction ID does not make it older: the bridge has stopped before it
		return Newer
	}
	refills := e.known == Delivered && !e.thinned // the topic was created again, so only its records count
	switch {
	case e.compare(e.lastRow) < 0, e.compare(e.delivered) < 0 && !refills:
		return Older
	case last == nil:
		return e.withoutRecord()
	case e.lastRow != nil && (e.row != nil || e.compare(e.lastRow) > 0):
		return Newer
	}
	return e.withoutRow()
}

// compare returns a negative number if the event is before a row, a positive one if it is after it, and 0 if it is the row or nothing tells.
func (e *evidence) compare(other *ranked) int {
	switch {
	case other == nil:
	case e.row != nil:
		return cmp.Compare(e.row.Rank, other.Rank)
	case e.ev.XID != 0:
		return int(int32(e.ev.XID - uint32(other.XID)))
	}
	return 0
}

// withoutRecord decides for a key that the topic does not have.
func (e *evidence) withoutRecord() Recency {
	switch {
	case !e.thinned:
	case e.known == Delivered && !e.expires: // only a tombstone can have removed its record
		return Older
	case e.known.Open() && e.compare(e.newest) < 0 && e.newest.Tombstone: // that may have been delivered, without proof so far
		return Undecided
	case e.row == nil, e.expires, e.newest != nil && e.newest.Tombstone:
		return Vanished
	}
	return Newer
}

// withoutRow decides if the last record of the key is a logical message, or its row is deleted.
func (e *evidence) withoutRow() Recency {
	ours := len(e.index) > 0 && e.last.Cluster == digest([]byte(e.index[0].SystemID))
	switch {
	case e.known == Delivered, ours && e.row != nil && e.row.XID < EndedBefore(e.index, e.last.Commit):
		return Older
	case !e.ev.Position.InWAL(), e.row != nil && e.known.Open(): // prune would have kept the row of a later event
		return Newer
	case !e.ownTimes && e.last.Time < e.ev.Committed.UnixMilli():
		return Newer
	}
	return Undecided
}
