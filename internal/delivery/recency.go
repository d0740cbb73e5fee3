package delivery

import (
	"cmp"

	"github.com/walferry/walferry/checkpoint"
	"github.com/walferry/walferry/decode"
)

// evidence is what is known about an event for a compacted topic, and about its key.
type evidence struct {
	// ev is the event that a command wants to publish.
	ev *decode.Event
	// known is the state of the event before the topic is considered.
	known State
	// own identifies the event.
	own eventDigests
	// row is the event's row. It is nil if the row was not found, as for a logical message.
	row *rankedRow

	// last is the last record of the key, or nil if the topic has none.
	last *lastRecord
	// lastRow is the row of that record, or nil if it was not found.
	lastRow *rankedRow
	// newest is the newest row of the key that was or may yet be sent, or nil.
	newest *rankedRow
	// delivered is the newest row of the key that counts as delivered, or nil.
	delivered *rankedRow

	// thinned is true if records of the topic are gone, so that a missing record proves nothing.
	thinned bool
	// expires is true if retention may delete even the last record of a key.
	expires bool
	// inOrder is true if the topic would still have the event, had the bridge sent it. See LastValues.Tail.
	inOrder bool
	// updated is true if updates or a rewrite may have made the ranks of the rows wrong.
	updated bool
	// ownTimes is true if the time of a record may come from a column, and so says nothing about its commit.
	ownTimes bool
	// index has earlier checkpoints, which tell the transactions that had ended before an LSN.
	index []checkpoint.Entry
}

// recency uses the most exact evidence that there is: first the last record of the key, then the order of the rows.
func (e *evidence) recency() Recency {
	if e.last == nil {
		return e.withoutRecord()
	}
	at := e.ev.Position
	last := e.last
	switch {
	case last.Digests.Identity == e.own.Identity:
		return Last
	case last.Fresh:
		return Older
	case at.InWAL() && last.Commit != 0 && last.Cluster == digest([]byte(at.SystemID)): // both are in the same WAL
		if SinceEvent(e.ev).before(Since{timeline: last.Timeline, commit: last.Commit, index: last.Index}) {
			return Older
		}
		return Newer
	case e.updated:
		return Unordered
	case e.inOrder && last.Streamed: // the bridge has stopped before the event, even if its transaction ID is lower
		return Newer
	case e.compare(e.lastRow) < 0, e.laterRowWasDelivered():
		return Older
	case e.lastRow != nil && (e.row != nil || e.compare(e.lastRow) > 0):
		return Newer
	}
	return e.withoutRow()
}

// laterRowWasDelivered reports whether a delivered row of the key supersedes the event. That does not count if a
// delivered event is sent to a topic that has lost no record: the topic may have been created again, so only its
// records tell.
func (e *evidence) laterRowWasDelivered() bool {
	refillsTopic := e.known == Delivered && !e.thinned
	return e.compare(e.delivered) < 0 && !refillsTopic
}

// compare returns a negative number if the event is before a row, a positive one if it is after it, and 0 if it is the
// row or nothing tells.
func (e *evidence) compare(other *rankedRow) int {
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
	hasOtherRows := e.compare(e.newest) != 0 || e.compare(e.delivered) != 0
	endsWithTombstone := e.newest != nil && e.newest.Tombstone
	switch {
	case e.updated && hasOtherRows:
		return Unordered
	case e.laterRowWasDelivered():
		return Older
	case !e.thinned: // the key never had a record
		return Newer
	case e.known == Delivered && !e.expires: // only a tombstone can have removed the event's record
		return Older
	case e.known.Open() && e.compare(e.newest) < 0 && endsWithTombstone:
		return Undecided // the tombstone may have been delivered, although nothing proves that yet
	case e.row == nil, e.expires, endsWithTombstone:
		return Vanished
	}
	return Newer
}

// withoutRow decides if the last record of the key is a logical message, or its row is deleted.
func (e *evidence) withoutRow() Recency {
	sameCluster := len(e.index) > 0 && e.last.Cluster == digest([]byte(e.index[0].SystemID))
	switch {
	case e.known == Delivered: // the last record is another one, so it came later
		return Older
	case sameCluster && e.row != nil && e.row.XID < EndedBefore(e.index, e.last.Commit):
		return Older
	case !e.ev.Position.InWAL(), e.row != nil && e.known.Open(): // prune would have kept the row of a later event
		return Newer
	case !e.ownTimes && e.last.Time < e.ev.Committed.UnixMilli():
		return Newer
	}
	return Undecided
}
