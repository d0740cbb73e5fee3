package prune

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/walferry/walferry/internal/audit"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery/cascades"
	"github.com/walferry/walferry/internal/lib/pg"
)

// leaf is a table that stores rows: the outbox table itself, or one of its partitions.
type leaf struct {
	// Name and Parent are quoted. Parent is empty if the leaf is not a partition.
	Name, Parent string

	// OID identifies the leaf. Link is the xmin of its row in pg_inherits, which changes when it is attached again.
	OID, Link uint32

	// Pages is the size of the leaf when it was listed.
	Pages int64

	// Expired says that the leaf is a partition whose range is meant for old rows, and Young that it can hold none.
	Expired, Young bool

	// Overdue says that the partition has been expired for as long as its rows may wait for a drop.
	Overdue bool

	// SortsByAge says that the type of the column sorts rows by their age, and Index how an index sorts that column.
	SortsByAge bool
	Index      audit.IndexOrder

	// File is the relfilenode, which changes when a rewrite gives the rows other places.
	File uint32
}

func (l leaf) removal(s cascades.Statement) cascades.Removal {
	return cascades.Removal{Statement: s, Name: l.Name, OID: l.OID}
}

func (t *pruner) leaves(ctx context.Context) ([]leaf, error) {
	const parent = "case when tree.level > 0 then tree.parentrelid end"
	sql := `/* walferry:leaves */ select c.oid::regclass::text as name,
			coalesce(tree.parentrelid::text, '') as parent,
			c.oid,
			` + linkSQL + ` as link,
			` + pagesSQL + ` as pages,
			` + t.boundIsBefore(parent, upperBound, t.expired) + ` is true as expired,
			case when ` + rangeOf(parent, t.age.Column) + ` then ` + onBound(lowerBound, t.age.Expired) + ` end is false as young,
			` + t.boundIsBefore(parent, upperBound, t.overdue) + ` is true as overdue,
			` + t.sortsByAge() + ` as sorts_by_age,
			` + indexOrderSQL() + ` as index,
			c.relfilenode as file
		from pg_catalog.pg_class c left join pg_partition_tree($1::regclass) tree on tree.relid = c.oid
		where c.relkind = 'r' and (tree.isleaf or c.oid = $1::regclass) order by name`
	return readCatalog[leaf](ctx, t, sql, t.name, t.age.Column)
}

// In the SQL below, c is the row of a leaf in pg_class, and $2 is the name of the column with the age.

// The values of leaf.Link and leaf.Pages.
const (
	linkSQL  = `coalesce((select xmin::text::bigint from pg_catalog.pg_inherits where inhrelid = c.oid and c.relispartition), 0)`
	pagesSQL = `pg_relation_size(c.oid) / current_setting('block_size')::int`
)

func indexOrderSQL() string { return audit.IndexOrderSQL("array[c.oid]", "$2::text") }

// The bounds of a partition's range, as text. They are NULL for MINVALUE, MAXVALUE and the default partition.
const (
	lowerBound = `substring(pg_get_expr(c.relpartbound, c.oid), ' FROM \(''(.*)''\) TO ')`
	upperBound = `substring(pg_get_expr(c.relpartbound, c.oid), ' TO \(''(.*)''\)$')`
)

// onBound applies a database.Age.Expired to a bound, which tells whether the bound is before the time.
func onBound(bound, expired string) string {
	return "(select " + expired + " from " + bound + " as bound)"
}

// rangeOf returns the condition that a table is partitioned by ranges of a column.
func rangeOf(parent, column string) string {
	return "pg_get_partkeydef(" + parent + ") = format('RANGE (%I)', " + pg.QuoteLiteral(column) + "::text)"
}

// rangeKeys returns the columns whose ranges say when the rows of a partition were written, with their conditions for a time.
// Both config.OwnOrder and a UUIDv7 have the time of the insert. Each row is still judged by its own age.
func (t *pruner) rangeKeys(at time.Time) []database.Age {
	keys := []database.Age{database.AgeOf(t.outbox, t.ageType.LowestAge(at))}
	if t.outbox.TimeColumn == config.OwnOrder {
		byID := t.outbox
		byID.TimeColumn = ""
		keys = append(keys, database.AgeOf(byID, at))
	}
	return keys
}

// boundIsBefore returns the condition that a bound of a partition is before a time. It is NULL if the bound tells no time.
func (t *pruner) boundIsBefore(parent, bound string, at time.Time) string {
	var cases strings.Builder
	for _, key := range t.rangeKeys(at) {
		fmt.Fprintf(&cases, " when %s then %s", rangeOf(parent, key.Column), onBound(bound, key.Expired))
	}
	return "(case" + cases.String() + " end)"
}

// sortsByAge returns the condition that the type of the column sorts rows by their age. An id of type text does not,
// because of its case and its collation.
func (t *pruner) sortsByAge() string {
	outputs := "'uuid_out'"
	if t.outbox.TimeColumn != "" {
		outputs = "'timestamptz_out', 'timestamp_out', 'date_out'"
	}
	return `exists (select from pg_catalog.pg_attribute join pg_catalog.pg_type y on y.oid = atttypid
		where attrelid = c.oid and attname = $2::text and typoutput::text in (` + outputs + `))`
}

// mayDropSQL returns the condition that the role may drop a partition of a table.
func mayDropSQL(parent string) string {
	return "pg_has_role(c.relowner, 'USAGE') and has_table_privilege(" + parent + ", 'UPDATE, DELETE, TRUNCATE')"
}

func (l leaf) from(condition string) string {
	return "from only " + l.Name + " as t where " + condition
}

// fromStep returns the step that begins at a page.
func (l leaf) fromStep(page int64) string { return l.fromPages(page, stepPages) }

func (l leaf) fromPages(first, pages int64) string {
	return l.from(fmt.Sprintf("ctid >= '(%d,0)' and ctid < '(%d,0)'", first, first+pages))
}
