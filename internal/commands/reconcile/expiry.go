package reconcile

import (
	"math"
)

// partition holds what is needed to decide whether a record may have expired from a partition. It is filled in after
// the partition is read.
type partition struct {
	// start is the offset of the oldest record. If it is not 0, earlier records have expired, or were deleted.
	start int64

	// first is the offset of the oldest record that matches an outbox row, and firstXID is that row's transaction ID.
	// If no record matches, they are -1 and the constant never.
	first    int64
	firstXID uint64

	// after is a transaction ID. Rows from this ID on were published after the record at first, and so cannot have
	// expired. It is the constant never if no snapshot proves that.
	after uint64
}

// topic holds the metadata and comparison results of a topic. If partitions is empty, the topic does not exist.
type topic struct {
	name       string
	partitions []partition
	counts     Counts

	// compacted says that the broker may remove a record when its key gets a later record.
	compacted bool

	// fullCountXID is the lowest transaction ID that is known to be published with the current partition count. Rows
	// from transaction after on were published later, and so with that count too. Each is the constant never if
	// unknown.
	fullCountXID uint64
	after        uint64
}

// snapshot is a past result of pg_current_snapshot(): transactions below xmin had ended, and those at or above xmax had
// not.
type snapshot struct{ xmin, xmax uint64 }

// never is higher than any transaction ID.
const never = math.MaxUint64

// publishedAfter returns the lowest transaction ID whose rows were certainly published after the rows of xid. history
// holds past Postgres snapshots, oldest first.
//
// A bridge publishes to a partition in commit order, and redelivers in the same order. If a snapshot sees xid,
// transactions at or above its xmax committed later, so their rows come later in the partition. Timestamps prove
// nothing: a record carries its commit time, but may be appended hours later.
func publishedAfter(xid uint64, history []snapshot) uint64 {
	for _, s := range history { // the first match is the best, because the oldest snapshot has the lowest xmax
		if xid < s.xmin {
			return s.xmax
		}
	}
	return never
}

// mustHold reports whether a row of transaction xid, if it was ever published to this partition, must still be there.
// That is certain if no record has expired, or if an older record is still there.
func (p *partition) mustHold(xid uint64) bool { return p.start == 0 || xid >= p.after }

// anyPartition stands in for the partition of a row without a key, whose record may be in any partition.
const anyPartition = -1

// mustHold reports whether a row of transaction xid, if it was ever published, must still be in the topic. If that is
// not certain, a row without a record is counted as unknown instead of missing.
//
// Adding partitions changes which partition a key maps to. So a row may be in any partition, unless it was published
// after a record known to use the current partition count. In a compacted topic nothing is certain: a later record
// replaces an earlier one with the same key, and tombstones eventually disappear.
func (t *topic) mustHold(partition int32, xid uint64) bool {
	n := len(t.partitions)
	switch {
	case n == 0:
		return true // the topic does not exist: nothing was published, or it was deleted
	case t.compacted:
		return false
	case xid >= t.after && partition != anyPartition:
		return t.partitions[partition].mustHold(xid)
	}
	for i := range t.partitions {
		if !t.partitions[i].mustHold(xid) {
			return false
		}
	}
	return true
}

// wrapped reports whether transaction ID wraparound may make a table's rows look 2^32 transactions newer than they are.
// A row's xmin has only 32 bits; see table.FullXID. oldest is the lowest transaction ID in the table, and next is the
// first unused ID. It assumes that a table with rows that old also has rows half as old.
func wrapped(oldest, next uint64) bool { return next >= 1<<32 && oldest <= next-1<<31 }
