// Package columnguess says what the columns of an outbox table are likely to mean, by their names, types, defaults and values. `walferry config new`,
// `init` and `doctor` all take their choices and their advice from it.
//
// It needs no right on a table. Rows only improve the advice: if they cannot be read within a few seconds, the catalog decides alone.
package columnguess

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/lib/searchpath"
	"github.com/walferry/walferry/replication"
)

// Column is what the catalog says of a column.
type Column struct {
	Name     string
	SQL      string // the name, in quotes if SQL needs them
	Kind     string // the output function of its type without "out", which a domain shares with its base type: text, jsonb, oid, …
	Default  string // the expression, also that of its domain; "" if there is none
	Nullable bool
	Counted  bool // a sequence fills it
	Rounded  bool // it is a timestamp with less than microseconds
	Key      bool // it is the primary key
	KeyPart  bool // it is one of several columns of the primary key
}

// IsTime reports whether the column has a timestamp.
func (c Column) IsTime() bool { return c.Kind == "timestamptz" || c.Kind == "timestamp" }

// IsInteger reports whether the column has a whole number.
func (c Column) IsInteger() bool { return c.Kind == "int2" || c.Kind == "int4" || c.Kind == "int8" }

// IsBool reports whether the column has a boolean.
func (c Column) IsBool() bool { return c.Kind == "bool" }

// In reports whether an SQL condition seems to refer to the column.
func (c Column) In(condition string) bool {
	return condition != "" && regexp.MustCompile(`(?i)(^|\W)`+regexp.QuoteMeta(strings.Trim(c.SQL, `"`))+`(\W|$)`).MatchString(condition)
}

// Columns is a list of columns.
type Columns []Column

// Simplified returns a name without what conventions and quoting add to it.
func Simplified(name string) string { return punctuation.Replace(strings.ToLower(name)) }

var punctuation = strings.NewReplacer("_", "", "-", "", `"`, "", "*", "")

// Named returns the columns that have one of the simplified names, in the order of the names.
func (cs Columns) Named(names string) (found Columns) {
	simplified := make([]string, len(cs))
	for i, c := range cs {
		simplified[i] = Simplified(c.Name)
	}
	for name := range strings.FieldsSeq(names) {
		for i, c := range cs {
			if simplified[i] == name && !slices.Contains(found, c) {
				found = append(found, c)
			}
		}
	}
	return found
}

// Where returns the columns that meet a condition.
func (cs Columns) Where(meets func(Column) bool) Columns {
	return slices.DeleteFunc(slices.Clone(cs), func(c Column) bool { return !meets(c) })
}

// First returns the first column, or one without a name.
func (cs Columns) First() Column {
	if len(cs) == 0 {
		return Column{}
	}
	return cs[0]
}

// Get returns the column with exactly that name, or one without a name.
func (cs Columns) Get(name string) Column {
	return cs.Where(func(c Column) bool { return c.Name == name }).First()
}

// String lists the names as SQL has them.
func (cs Columns) String() string {
	var names []string
	for _, c := range cs {
		names = append(names, c.SQL)
	}
	return strings.Join(names, ", ")
}

// Table is an outbox table, and the connection through which it is read.
type Table struct {
	Name    replication.Table
	Columns Columns // empty if the table does not exist

	conn        *pgx.Conn
	oid         uint32
	partitioned bool
}

// columnsSQL leaves out generated columns, which Postgres does not publish by default. It needs the role's search path, so that the
// names of extensions have no schema, as in uuid_generate_v4().
const columnsSQL = `/* walferry:columns */ select n::int - 1, c.oid, relkind = 'p', attname::text, pg_catalog.quote_ident(attname),
		regexp_replace(typoutput::text, '_?out$', ''),
		coalesce(pg_catalog.pg_get_expr(adbin, adrelid), pg_catalog.pg_get_expr(typdefaultbin, 0), ''), not (attnotnull or typnotnull),
		attidentity <> '' or pg_catalog.pg_get_expr(adbin, adrelid) like 'nextval(%' is true,
		typcategory = 'D' and atttypmod between 0 and 5,
		(conkey operator(pg_catalog.=) array[attnum]) is true, (attnum = any(conkey) and pg_catalog.cardinality(conkey) > 1) is true
	from unnest($1::name[], $2::name[]) with ordinality as w(schema, name, n)
	join pg_catalog.pg_namespace s on nspname = schema join pg_catalog.pg_class c on relnamespace = s.oid and relname = name and relkind in ('r', 'p')
	join pg_catalog.pg_attribute on attrelid = c.oid and attnum > 0 and attgenerated = '' join pg_catalog.pg_type t on t.oid = atttypid
	left join pg_catalog.pg_attrdef on (adrelid, adnum) = (attrelid, attnum)
	left join pg_catalog.pg_constraint on conrelid = c.oid and contype = 'p' order by n, attnum`

// Read returns a Table for each name. conn may be in a transaction, which stays usable.
func Read(ctx context.Context, conn *pgx.Conn, names ...replication.Table) ([]*Table, error) {
	var (
		tables           []*Table
		schemas, entries []string
		i                int
		oid              uint32
		partitioned      bool
		c                Column
	)
	for _, name := range names {
		tables, schemas, entries = append(tables, &Table{Name: name, conn: conn}), append(schemas, name.Schema), append(entries, name.Name)
	}
	targets := []any{&i, &oid, &partitioned, &c.Name, &c.SQL, &c.Kind, &c.Default, &c.Nullable, &c.Counted, &c.Rounded, &c.Key, &c.KeyPart}
	_, err := searchpath.ForEachRow(ctx, conn, columnsSQL, []any{schemas, entries}, targets, func() error {
		if strings.HasPrefix(c.Default, "NULL::") { // Postgres stores DEFAULT NULL if the type has a length
			c.Default = ""
		}
		t := tables[i]
		t.oid, t.partitioned, t.Columns = oid, partitioned, append(t.Columns, c)
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("read the columns of the outbox tables: %w", err)
	}
	return tables, nil
}
