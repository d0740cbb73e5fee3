package source

import "github.com/walferry/walferry/internal/state"

// Proof is a source's evidence of which rows are delivered. Package delivery judges rows by it.
type Proof struct {
	// Values are the stored values. They have the streak of a source that streams.
	Values state.Values
	// Rows is not nil if each row shows whether it is delivered.
	Rows *RowProof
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
	Tables  map[string]TableProof // by schema.table
}

// TableProof is the part of a RowProof that is about one table.
type TableProof struct {
	OID   uint32
	Class string // for table.Query.Class
	Marks bool   // delivery changes a row, and so its transaction ID
}
