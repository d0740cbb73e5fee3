package delivery

// From Postgres 19 on, a publication FOR ALL TABLES can exclude a table and include it again, and the catalog keeps no
// trace of that. So the streak of such a table releases no row: only the totals do, or a person. But nothing suggests
// that a row is missing, so a repair sends none.

// WhyExcludable says why the streak proves nothing for a table that Evidence.Excludable reports.
const WhyExcludable = "since Postgres 19, a publication FOR ALL TABLES can exclude a table for a while without a trace"

// HowToProveExcludable says what releases the rows of such a table.
const HowToProveExcludable = "with audit: true, the audit releases new rows. If consumers have the others, `walferry settle --assume-delivered` releases them"

// Excludable reports whether the publication may have excluded a table unnoticed, for rows that no person has settled.
func (e *Evidence) Excludable(table string) bool {
	return e.doubts[table] != nil && e.mayBeExcluded(table, e.assumed(table))
}

// mayBeExcluded is Excludable for the rows of one transaction.
func (e *Evidence) mayBeExcluded(table string, xid uint64) bool {
	d := e.doubts[table]
	return d != nil && inAnyEpoch(xid, func(xid uint64) bool { return xid < d.excludable && xid >= e.assumed(table) })
}

// assumed returns the transaction ID below which a person has settled the rows of a table that the streak follows.
func (e *Evidence) assumed(table string) uint64 {
	return min(e.streak.Assumed, e.streak.Tables[table].Checked)
}
