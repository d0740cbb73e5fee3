// Package history remembers the sources of a database: which tables and prefixes earlier configurations published, with which columns, and under
// which names. The WAL may be older than the configuration, and services may be too. With that memory, such events are published, or they stop the
// bridge. Without it they would look like rows of any other table, and be confirmed.
package history

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/lib/quote"
)

// Config is what today's configuration says about sources. All names of tables are schema.table. They and the prefixes may be patterns.
type Config struct {
	Tables   []Entry // in the order in which the decoder tries them
	Prefixes []string

	IgnoredTables, IgnoredPrefixes []string
}

// Entry is an entry of the option outbox.
type Entry struct {
	Table string
	// Uses maps what the entry does with a column to that column's name. The keys are the same in each configuration, so they show that one
	// column has taken the place of another. A key that ends with Optional needs no value.
	Uses   map[string]string
	Former map[string]string // former_columns
}

// Optional ends a key of Entry.Uses.
const Optional = "?"

// matches is decode.Table.Matches for qualified names. A schema's name has no dot.
func matches(pattern, table string) bool {
	schemas, names, _ := strings.Cut(pattern, ".")
	schema, name, _ := strings.Cut(table, ".")
	return decode.Match(schemas, schema) && decode.Match(names, name)
}

func matchesAny(patterns []string, table string) bool {
	return slices.ContainsFunc(patterns, func(pattern string) bool { return matches(pattern, table) })
}

func isPattern(name string) bool { return strings.Contains(name, "*") }

// entry returns the entry that publishes a table, or nil.
func (c *Config) entry(table string) *Entry {
	for i := range c.Tables {
		if matches(c.Tables[i].Table, table) {
			return &c.Tables[i]
		}
	}
	return nil
}

// Unlisted reports whether the configuration says nothing about a table.
func (c *Config) Unlisted(table string) bool {
	return c.entry(table) == nil && !matchesAny(c.IgnoredTables, table)
}

// Shared returns a table that both the configuration and a list of names and patterns have, or "".
func (c *Config) Shared(tables []string) string {
	for _, name := range tables {
		if c.entry(name) != nil {
			return name
		}
	}
	for _, e := range c.Tables {
		if matchesAny(tables, e.Table) {
			return e.Table
		}
	}
	return ""
}

// fold returns what all spellings of a name have in common.
func fold(name string) string { return strings.ToLower(strings.ReplaceAll(name, `"`, "")) }

// twinOf returns the entry that differs from the name of a table only by case or quotes, or "".
func (c *Config) twinOf(table string) string {
	table = fold(table)
	for _, e := range c.Tables {
		if matches(fold(e.Table), table) {
			return e.Table
		}
	}
	return ""
}

func hasPrefix(patterns []string, prefix string) bool {
	return slices.ContainsFunc(patterns, func(pattern string) bool { return decode.Match(pattern, prefix) })
}

// namesSQL finds the tables whose name, without its schema, is like one of $1 apart from case and quotes.
const namesSQL = `/* walferry:names */ select c.oid, nspname || '.' || relname
	from pg_catalog.pg_class c join pg_catalog.pg_namespace s on s.oid = relnamespace
	where relkind in ('r', 'p') and relpersistence <> 't' and not relispartition and nspname not in ('pg_catalog', 'information_schema')
		and replace(relname::text, '"', '') collate "default" ilike any($1::text[]) order by 2`

// formerSQL finds the tables with the OIDs $1 or the names $2. A partition has the name of its root.
const formerSQL = `/* walferry:former */ select w.oid, nspname || '.' || relname from (select unnest($1::oid[]) union
		select c.oid from pg_catalog.pg_class c join pg_catalog.pg_namespace s on s.oid = relnamespace where nspname || '.' || relname = any($2::text[])) as w(oid)
	join pg_catalog.pg_class c on c.oid = coalesce(pg_catalog.pg_partition_root(w.oid), w.oid) and relkind in ('r', 'p')
	join pg_catalog.pg_namespace s on s.oid = relnamespace order by 2`

// A found is a table in the catalog.
type found struct {
	OID  uint32
	Name string
}

func query(ctx context.Context, conn *pgx.Conn, sql string, args ...any) ([]found, error) {
	rows, _ := conn.Query(ctx, sql, args...) // CollectRows returns the error
	tables, err := pgx.CollectRows(rows, pgx.RowToStructByPos[found])
	if err != nil {
		return nil, fmt.Errorf("look up the names of the outbox tables: %w", err)
	}
	return tables, nil
}

// CheckNames fails if a table that is not published differs from an entry of outbox only by case or quotes. Otherwise it returns the
// patterns that match no table.
func (c *Config) CheckNames(ctx context.Context, conn *pgx.Conn) (unmatched []string, _ error) {
	if len(c.Tables) == 0 {
		return nil, nil
	}
	like := map[string]bool{}
	named := map[string]bool{}
	for _, e := range c.Tables {
		_, name, _ := strings.Cut(e.Table, ".")
		like[quote.Like(strings.ReplaceAll(name, `"`, ""))] = true
		named[e.Table] = true
	}
	tables, err := query(ctx, conn, namesSQL, slices.Sorted(maps.Keys(like)))
	if err != nil {
		return nil, err
	}
	for _, t := range tables {
		if named[t.Name] || !c.Unlisted(t.Name) {
			continue
		}
		if twin := c.twinOf(t.Name); twin != "" {
			return nil, twinError(t.Name, twin)
		}
	}
	for _, e := range c.Tables {
		if isPattern(e.Table) && !slices.ContainsFunc(tables, func(t found) bool { return matches(e.Table, t.Name) }) {
			unmatched = append(unmatched, e.Table)
		}
	}
	return unmatched, nil
}

// listed names the first entries of outbox.
func (c *Config) listed() string {
	const shown = 5
	var names []string
	for _, e := range c.Tables[:min(shown, len(c.Tables))] {
		names = append(names, e.Table)
	}
	if more := len(c.Tables) - shown; more > 0 {
		names = append(names, fmt.Sprint(more, " more"))
	}
	return "[" + strings.Join(names, ", ") + "]"
}

// byPattern reports whether a pattern publishes a table, and no entry names it.
func (c *Config) byPattern(table string) bool {
	if len(c.Tables) == 0 || !isPattern(c.Tables[len(c.Tables)-1].Table) { // patterns come last
		return false
	}
	e := c.entry(table)
	return e != nil && isPattern(e.Table)
}

// OthersAmong returns Tables.Others without a memory. last has the names and patterns of the last configuration.
func (c *Config) OthersAmong(ctx context.Context, conn *pgx.Conn, last []string) (others []string, _ error) {
	ignoresOne := slices.ContainsFunc(last, func(name string) bool { return matchesAny(c.IgnoredTables, name) })
	if len(last) == 0 || ignoresOne || c.Shared(last) != "" {
		return nil, nil
	}
	inCatalog, err := query(ctx, conn, formerSQL, []uint32{}, last)
	for _, t := range inCatalog {
		others = append(others, "table "+t.Name)
	}
	return others, err
}
