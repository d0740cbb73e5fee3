package database

import (
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/table"
)

// Limits are the memory limits for one database. Each database in a process gets an equal, fixed share, so no lock is needed and none can starve
// another.
type Limits struct {
	Read     int // size in bytes of the read buffer for the replication stream
	Buffered int // maximum bytes of Kafka records that the brokers have not acknowledged
	Records  int // maximum number of unacknowledged Kafka records; each has a memory overhead beyond its bytes
	Chunks   int // maximum number of chunks (groups of consecutive events) that replication.Inflight tracks
	Batch    int // maximum number of events per Kafka transaction; they count against Chunks until it commits
}

// Process-wide limits, which are divided among the databases. They apply in addition to kafka.max_buffered.
//
// Chunks must hold a Kafka transaction, and what is held back for the next. Otherwise the session would wait for room while it has the lock that
// the commit needs.
const (
	processRecords = 16 << 10
	processChunks  = 1 << 18
	processBatch   = 100_000
)

// A max_buffered above its default also allows more records: one for each recordBytes.
const (
	defaultBuffered = 8 << 20
	recordBytes     = 1 << 10
)

// recordsPerDatabase is how many of processRecords each further database displaces. Its clients and buffers take at least as much memory as these
// records, which have 1 KiB each.
const recordsPerDatabase = 512

// Minimum limits per database, because smaller batches are slow. Together they take less than a megabyte.
const (
	leastRead    = 64 << 10
	leastRecords = 256
	leastChunks  = 4 << 10
	leastBatch   = 1000
)

// MaxLetter returns the size of the largest event that becomes a dead letter without a person's decision. It is not divided among the databases,
// because adding a database must not change what on_poison does.
func MaxLetter(o Settings) int { return max(int(o.Kafka.MaxBuffered), o.Limits().Buffered) }

// LetterReadLimit returns the size of the largest dead letter whose event is read. Releases up to 0.5.0 have stored rows of any size. The limit
// is well above MaxLetter, which may have been higher when a letter was stored.
func LetterReadLimit(o Settings) state.ReadLimit { return state.ReadLimit(max(2*MaxLetter(o), 16<<20)) }

// LargeRows returns what is read of a row that no dead letter can hold. A value keeps as much as a record can have, and a bytea is sent in hex.
func LargeRows(o Settings) table.Large {
	return table.Large{Row: MaxLetter(o), Value: 2*int(o.Kafka.MaxRecord) + len(`\x`)}
}
