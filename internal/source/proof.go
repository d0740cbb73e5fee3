package source

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/table"
)

// Proof is a source's evidence of which rows are delivered. Package delivery judges rows by it.
type Proof struct {
	// Values are the stored values. They have the streak of a source that streams.
	Values state.Values
	// Rows is not nil if each row shows whether it is delivered.
	Rows *RowProof
	// Passed, if not "", is a snapshot whose transactions the source has passed, although Values may not say so yet.
	Passed string
	// Polled says that the tables are polled, or were. Then some records have no position, and are not in the order of their commits.
	Polled bool
}

// Empty reports whether there is no evidence at all, as with a slot and no store.
func (p Proof) Empty() bool { return p.Values == nil && p.Rows == nil }

// Err returns RowProof.Problem, if there is one.
func (p Proof) Err() error {
	if p.Rows == nil {
		return nil
	}
	return p.Rows.Problem
}

// RowProof says how to tell from a row whether it is delivered.
type RowProof struct {
	// Problem, if not nil, says why the progress proves nothing. The other fields are then empty.
	Problem error
	// ID changes whenever earlier findings of commands cease to hold.
	ID       string
	SystemID string
	// Doubted is true if the broker may have lost the events of rows that look delivered.
	Doubted bool
	// Lost says that the doubt is about more than the trigger or the partitions, so that the totals cannot end it.
	Lost   bool
	Tables map[string]TableProof // by schema.table
}

// TableProof is the part of a RowProof that is about one table.
type TableProof struct {
	OID   uint32
	Class string // for table.Query.Class
	Marks bool   // delivery changes a row, and so its transaction ID
	// HoldsBack reports whether a row of table.ClassHeld is held back at this moment. Otherwise it is pending.
	HoldsBack func(context.Context, *pgx.Conn, *table.Row) (bool, error)
}
