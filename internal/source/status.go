package source

import (
	"github.com/dustin/go-humanize"

	"github.com/walferry/walferry/internal/health/flow"
)

// Status is what Postgres and the store say about a source. Slot and Polling are both nil if it cannot be read.
type Status struct {
	Slot    *SlotStatus
	Polling *PollingStatus
	Look    flow.Look
	// Room and HeldBackBy are those of flow.Assessment.
	Room       *flow.Room
	HeldBackBy *flow.Transaction
}

// Readable reports whether the source has been read.
func (s Status) Readable() bool { return s.Slot != nil || s.Polling != nil }

// SlotStatus is the state of the slot in Postgres.
type SlotStatus struct {
	Name               string `json:"name"`
	Active             bool   `json:"active"`
	Holder             string `json:"holder,omitempty"` // the client that is streaming from the slot
	WALStatus          string `json:"wal_status"`
	InvalidationReason string `json:"invalidation_reason,omitempty"`
	RestartLSN         string `json:"restart_lsn"`
	ConfirmedFlushLSN  string `json:"confirmed_flush_lsn"`
	RestartLagBytes    int64  `json:"restart_lag_bytes"`
	ConfirmedLagBytes  int64  `json:"confirmed_lag_bytes"`
	SafeWALSizeBytes   int64  `json:"safe_wal_size_bytes"` // -1: no limit
}

// Lost reports whether Postgres has invalidated the slot.
func (s *SlotStatus) Lost() bool { return s.WALStatus == "lost" || s.InvalidationReason != "" }

// PollingStatus is the state of a database with source: poll, in Postgres.
type PollingStatus struct {
	Holder   string   `json:"holder,omitempty"`         // the instance that has the lease
	Waiting  RowCount `json:"waiting_rows"`             // up to MaxRowCount for each table
	HeldBack RowCount `json:"held_back_rows,omitempty"` // by progress.where; has the same limit
	// Warnings are about rows that polling ignores, and about another relay.
	Warnings []string `json:"warnings,omitempty"`
}

// RowCount is a number of rows, of which at most MaxRowCount are counted.
type RowCount int64

// MaxRowCount limits the work of counting.
const MaxRowCount = 100_000

func (n RowCount) String() string {
	if n >= MaxRowCount {
		return "at least " + humanize.Comma(int64(n))
	}
	return humanize.Comma(int64(n))
}
