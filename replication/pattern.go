package replication

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/lib/prepared"
	"github.com/walferry/walferry/internal/lib/quote"
)

// Match is a table whose name matches a pattern.
type Match struct {
	Schema, Name string
	Pattern      int  // index of the first pattern that it matches
	Empty        bool // the table is not published, and no row was ever written to it
}

// matchSQL leaves out partitions, whose rows count as those of their root. It opens only tables that are not published, to read their size.
// Under FOR ALL TABLES, a row in pg_publication_rel is an exclusion.
const matchSQL = `/* walferry:match */ select nspname::text, relname::text, n::int - 1,
		case when published then false else (select sum(pg_relation_size(relid) + pg_stat_get_tuples_inserted(relid)) = 0
			from (select c.oid union select relid from pg_partition_tree(c.oid)) as tree(relid)) is not false end
	from pg_catalog.pg_class c join pg_catalog.pg_namespace s on s.oid = relnamespace
	join lateral (select min(n) as n from unnest($2::text[], $3::text[]) with ordinality as w(schema, name, n)
		where nspname like schema and relname like name) w on n is not null
	left join pg_catalog.pg_publication p on pubname = $1
	left join pg_catalog.pg_publication_rel r on prrelid = c.oid and prpubid = p.oid
	cross join lateral (select case when puballtables then r.oid is null else r.oid is not null end) as is_(published)
	where relkind in ('r', 'p') and not relispartition and relpersistence <> 't' and relname like any($3)
		and nspname not in ('pg_catalog', 'information_schema')
	order by 1, 2`

// MatchTables returns the tables that match any of the patterns, sorted by name. A pattern is schema.table, with * for any text. The
// publication need not exist.
func MatchTables(ctx context.Context, conn *pgx.Conn, publication string, patterns []string) ([]Match, error) {
	var schemas, names []string
	for _, pattern := range patterns {
		schema, name, _ := strings.Cut(quote.Like(pattern), ".")
		schemas, names = append(schemas, schema), append(names, name)
	}
	rows, _ := prepared.Query(ctx, conn, matchSQL, publication, schemas, names) // CollectRows returns any query error
	matches, err := pgx.CollectRows(rows, pgx.RowToStructByPos[Match])
	if err != nil {
		return nil, fmt.Errorf("find the tables of %s: %w", strings.Join(patterns, ", "), err)
	}
	return matches, nil
}

// expand replaces the patterns among tables with the other tables that match them. It leaves out a table that is neither published nor
// written to: its migration may still be running, and nothing is lost yet.
func expand(ctx context.Context, conn *pgx.Conn, publication string, tables []Table) (all []Table, matches []Match, err error) {
	var patterns []string
	named := map[string]bool{}
	for _, t := range tables {
		if name := t.Schema + "." + t.Name; strings.Contains(name, "*") {
			patterns = append(patterns, name)
		} else {
			all, named[name] = append(all, t), true
		}
	}
	if patterns != nil {
		matches, err = MatchTables(ctx, conn, publication, patterns)
	}
	matches = slices.DeleteFunc(matches, func(m Match) bool { return m.Empty || named[m.Schema+"."+m.Name] })
	for _, m := range matches {
		all = append(all, Table{Schema: m.Schema, Name: m.Name, matched: true})
	}
	return all, matches, err
}
