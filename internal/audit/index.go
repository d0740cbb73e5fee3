package audit

import "fmt"

// IndexOrder says how an index sorts a column. Postgres uses the index only for an ORDER BY that puts NULL at the same
// end, even if the column is NOT NULL. Otherwise each step through a table would sort all remaining rows.
type IndexOrder int

// The orders. An index can be read in both directions, so only the place of NULL matters.
const (
	NoIndex     IndexOrder = iota
	nullHighest            // ASC or DESC
	nullLowest             // ASC NULLS FIRST or DESC NULLS LAST
)

// IndexOrderSQL returns an SQL expression for an IndexOrder in which each of some tables has an index of all its rows.
// The arguments are expressions for an array of their OIDs, and for the name of the column.
func IndexOrderSQL(oids, column string) string {
	// In indoption, bit 0 is DESC, and bit 1 is NULLS FIRST.
	return fmt.Sprintf(`coalesce((select case when indoption[0] in (0, 3) then %d else %d end
		from pg_catalog.pg_index join pg_catalog.pg_attribute on (attrelid, attnum) = (indrelid, indkey[0])
		join pg_catalog.pg_opclass o on o.oid = indclass[0] join pg_catalog.pg_am m on m.oid = opcmethod
		where indrelid = any(%s) and attname = %s
			and indisvalid and indpred is null and opcdefault and amname = 'btree' and indcollation[0] = attcollation
		group by 1 having count(distinct indrelid) = cardinality(%[3]s) order by 1 limit 1), %[5]d)`,
		nullHighest, nullLowest, oids, column, NoIndex)
}

// Ascending returns the ORDER BY clause for a query's first column, which must not be NULL.
func (o IndexOrder) Ascending() string {
	if o == nullLowest {
		return "order by 1 nulls first"
	}
	return "order by 1"
}

// Descending is the reverse of Ascending.
func (o IndexOrder) Descending() string {
	if o == nullLowest {
		return "order by 1 desc nulls last"
	}
	return "order by 1 desc"
}
