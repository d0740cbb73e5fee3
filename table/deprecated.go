// Package table reads the rows of outbox tables as events.
//
// Deprecated: Run `walferry replay --from-table --to stdout`.
package table

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/proof/table"
)

//nolint:revive // the targets of the aliases have the documentation
type (
	Order    = table.Order
	Query    = table.Query
	Row      = table.Row
	RowError = table.RowError
	Snapshot = table.Snapshot
)

// The orders in which rows are read.
const (
	ByXID    = table.ByXID
	ByCommit = table.ByCommit
	ByColumn = table.ByColumn
)

// Open takes a snapshot, or imports the exported one.
func Open(ctx context.Context, cfg *pgx.ConnConfig, exported string) (*Snapshot, error) {
	return table.Open(ctx, cfg, exported)
}

// FullXID returns SQL that adds the epoch to the transaction ID of a row.
func FullXID(xid, next string) string { return table.FullXID(xid, next) }

// RunningXID returns SQL that adds the epoch to the ID of a running transaction.
func RunningXID(xid, next string) string { return table.RunningXID(xid, next) }
