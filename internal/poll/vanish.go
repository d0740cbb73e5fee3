package poll

import (
	"time"

	"github.com/walferry/walferry/internal/delivery/readers"
)

// A row that is deleted before a poll reads it leaves no trace, except in Postgres' count of deleted rows. walferry announces its own deletions before
// it makes them, and Postgres counts a deletion afterwards. So whatever Postgres counts beyond the announcements was deleted by something else.

// removalsEvery is how often a poller looks for rows that have vanished.
const removalsEvery = 15 * time.Second

// Vanished is the part of a Place that is about rows which have left the table. It outlasts a session.
type Vanished struct {
	Deleted   Notice    `json:"deleted,omitzero"`   // rows that something else has deleted
	Dropped   Notice    `json:"dropped,omitzero"`   // partitions that something else has dropped or detached
	Truncated Notice    `json:"truncated,omitzero"` // statements that have emptied the table
	Removals  *Removals `json:"removals,omitempty"`
}

// Removals is what a poller last knew of the rows that have left a table. It is stored with the progress, so it covers the time between two sessions.
type Removals struct {
	Table     string           `json:"table"`   // as in FirstMark
	Deleted   map[uint32]int64 `json:"deleted"` // Postgres' count, for the table and each partition
	Announced readers.Removed  `json:"announced"`
	// Expected is what walferry has announced or marked, and Postgres has not shown yet.
	Expected readers.Removed `json:"expected"`
	// MarksDelete says that Postgres counts a mark as a deletion, because it deletes the row or moves it to another partition.
	MarksDelete bool `json:"marks_delete,omitempty"`

	// These three are from the table's row in pg_class.
	File      uint32 `json:"file"`
	Toast     uint32 `json:"toast"`
	Uncounted bool   `json:"uncounted"` // it has no estimate of the rows
}

// truncatedSince reports whether a TRUNCATE has given the table a new file. VACUUM FULL and CLUSTER leave an estimate of the rows, and a rewrite
// makes a new TOAST table. It is false for a partitioned table, which has no file.
func (now *Removals) truncatedSince(was *Removals) bool {
	sameTable := was != nil && was.Table == now.Table && was.Toast == now.Toast
	return sameTable && was.File != now.File && now.Uncounted
}

// advance makes now the successor of was, which may be nil. It returns what has left the table in between without walferry.
func (now *Removals) advance(was *Removals) (vanished readers.Removed) {
	if was == nil || was.Table != now.Table {
		return vanished
	}
	var left readers.Removed
	for part, deleted := range now.Deleted {
		left.Rows += max(deleted-was.Deleted[part], 0) // a reset of the statistics lowers the count
	}
	for part := range was.Deleted {
		if _, present := now.Deleted[part]; !present {
			left.Partitions++
		}
	}
	rows := was.Expected.Rows + max(now.Announced.Rows-was.Announced.Rows, 0)
	partitions := was.Expected.Partitions + max(now.Announced.Partitions-was.Announced.Partitions, 0)
	now.Expected = readers.Removed{Rows: max(rows-left.Rows, 0), Partitions: max(partitions-left.Partitions, 0)}
	return readers.Removed{Rows: max(left.Rows-rows, 0), Partitions: max(left.Partitions-partitions, 0)}
}
