package compaction

import (
	"cmp"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/event"
)

// keyHistory is what is known about an event for a compacted topic, and about
// the other events of its key.
type keyHistory struct {
	// event is what a command wants to publish.
	event *decode.Event
	// state is the state of the event before the topic is considered.
	state delivery.State
	// digests identify the event.
	digests eventDigests
	// row is the event's row. It is nil if the row was not found, as for a
	// logical message.
	row *rankedRow

	// lastRecord is the last record of the key, or nil if the topic has none.
	lastRecord *lastRecord
	// rowOfLastRecord is nil if that row was not found.
	rowOfLastRecord *rankedRow
	// newestRow is the newest row of the key that was or may yet be sent, or
	// nil.
	newestRow *rankedRow
	// newestDeliveredRow is the newest row of the key that counts as delivered,
	// or nil.
	newestDeliveredRow *rankedRow

	// recordsAreGone is true if compaction or retention has removed records of
	// the topic, so that a missing record proves nothing.
	recordsAreGone bool
	// keysExpire is true if retention may delete even the last record of a key.
	keysExpire bool
	// neverStreamed is true if the topic would still have the event, had the
	// bridge sent it. See LastValues.Tail.
	neverStreamed bool
	// orderIsUnknown is true if updates or a rewrite may have made the ranks of
	// the rows wrong.
	orderIsUnknown bool
	// timesFromColumn is true if the time of a record may come from a column,
	// and so says nothing about its commit.
	timesFromColumn bool
	// checkpoints are earlier checkpoints, which tell the transactions that had
	// ended before an LSN.
	checkpoints []checkpoint.Entry
}

// recency uses the most exact evidence that there is: first the last record of
// the key, then the order of the rows.
func (h *keyHistory) recency() Recency {
	last := h.lastRecord
	if last == nil {
		return h.recencyWithoutRecord()
	}
	at := h.event.Position
	inSameWAL := at.InWAL() && last.Commit != 0 && last.Cluster == delivery.DigestOf([]byte(at.SystemID))
	canCompareRows := h.rowOfLastRecord != nil && (h.row != nil || h.compareWith(h.rowOfLastRecord) > 0)
	switch {
	case last.Digests.Identity == h.digests.Identity:
		return Last
	case last.Fresh: // it was published after this command began
		return Older
	case inSameWAL:
		return h.recencyByPosition()
	case h.orderIsUnknown:
		return Unordered
	case h.neverStreamed && last.Streamed:
		// The bridge has stopped before the event, even if its transaction ID
		// is lower.
		return Newer
	case h.isBefore(h.rowOfLastRecord), h.laterRowWasDelivered():
		return Older
	case canCompareRows:
		return Newer
	}
	return h.recencyWithoutRow()
}

// recencyByPosition decides if the event and the last record of its key are
// from the same WAL.
func (h *keyHistory) recencyByPosition() Recency {
	last := event.Position{Timeline: h.lastRecord.Timeline, CommitLSN: h.lastRecord.Commit, Index: h.lastRecord.Index}
	if delivery.SinceEvent(h.event).IsBefore(last) {
		return Older
	}
	return Newer
}

// recencyWithoutRecord decides for a key that the topic does not have.
func (h *keyHistory) recencyWithoutRecord() Recency {
	hasOtherRows := h.compareWith(h.newestRow) != 0 || h.compareWith(h.newestDeliveredRow) != 0
	endsWithTombstone := h.newestRow != nil && h.newestRow.Tombstone
	awaitsLaterTombstone := h.state.Open() && h.isBefore(h.newestRow) && endsWithTombstone
	mayHaveHadRecord := h.row == nil || h.keysExpire || endsWithTombstone
	switch {
	case h.orderIsUnknown && hasOtherRows:
		return Unordered
	case h.laterRowWasDelivered():
		return Older
	case !h.recordsAreGone: // the key never had a record
		return Newer
	case h.state == delivery.Delivered && !h.keysExpire:
		// Only a tombstone can have removed the event's record.
		return Older
	case awaitsLaterTombstone: // it may have been delivered, although nothing proves that yet
		return Undecided
	case mayHaveHadRecord:
		return Vanished
	}
	return Newer
}

// recencyWithoutRow decides if the last record of the key is a logical message,
// or its row is deleted.
func (h *keyHistory) recencyWithoutRow() Recency {
	last := h.lastRecord
	sameCluster := len(h.checkpoints) > 0 && last.Cluster == delivery.DigestOf([]byte(h.checkpoints[0].SystemID))
	endedBeforeRecord := sameCluster && h.row != nil && h.row.XID < delivery.EndedBefore(h.checkpoints, last.Commit)
	isOpenRow := h.row != nil && h.state.Open()
	committedAfterRecord := !h.timesFromColumn && last.Time < h.event.Committed.UnixMilli()
	switch {
	case h.state == delivery.Delivered: // the last record is another one, so it came later
		return Older
	case endedBeforeRecord:
		return Older
	case !h.event.Position.InWAL(), isOpenRow: // prune would have kept the row of a later event
		return Newer
	case committedAfterRecord:
		return Newer
	}
	return Undecided
}

// laterRowWasDelivered reports whether a delivered row of the key supersedes
// the event. That does not count if a delivered event is sent to a topic that
// has lost no record: the topic may have been created again, so only its
// records tell.
func (h *keyHistory) laterRowWasDelivered() bool {
	refillsTopic := h.state == delivery.Delivered && !h.recordsAreGone
	return h.isBefore(h.newestDeliveredRow) && !refillsTopic
}

// isBefore reports whether the event is known to be older than a row, which may
// be nil.
func (h *keyHistory) isBefore(other *rankedRow) bool { return h.compareWith(other) < 0 }

// compareWith returns a negative number if the event is before a row, a
// positive one if it is after it, and 0 if it is the row or nothing tells.
func (h *keyHistory) compareWith(other *rankedRow) int {
	switch {
	case other == nil:
		return 0
	case h.row != nil:
		return cmp.Compare(h.row.Rank, other.Rank)
	case h.event.XID != 0:
		return int(int32(h.event.XID - uint32(other.XID))) // transaction IDs wrap around
	}
	return 0
}
