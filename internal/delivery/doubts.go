package delivery

import "slices"

// doubts has what the catalog says against the streak of one outbox table: the reasons why a row may never have been
// sent although its xmin is in a range.
type doubts struct {
	// parts has the table and its partitions, by OID. A row of any other relation is in doubt.
	parts map[uint32]part
	// added has the names of the parts that may have rows which the slot did not send, and that no command has checked.
	added []string
	// rewriters has catalogRow.Rewriters of all parts.
	rewriters []uint32
	// created is the transaction that created the table. It may be among rewriters, but has rewritten nothing.
	created uint32
	// excludable is part.Excludable of the outbox table.
	excludable uint64
}

// mayBeUnsent reports whether the slot may never have sent a row, although the ranges of t contain its xmin.
func (d *doubts) mayBeUnsent(t *tableStreak, relation uint32, xid uint64) bool {
	p, known := d.parts[relation]
	return !known || p.mayBeUnsent(t, xid)
}

// rewrote reports whether a transaction may have rewritten the table. d may be nil.
func (d *doubts) rewrote(xid uint32) bool {
	return d != nil && xid != d.created && slices.Contains(d.rewriters, xid)
}
