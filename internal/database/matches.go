package database

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/table"
	"github.com/walferry/walferry/replication"
)

// matchRow is what the catalog says about a table that a pattern has found.
type matchRow struct {
	Table    string // schema.table
	OID      uint32
	Columns  []string
	Readable []string // the columns that Role may read
	Hidden   bool     // row-level security applies to Role
	Role     string
}

const matchRowsSQL = `/* walferry:matches */ select schema || '.' || name, c.oid, columns, readable, row_security_active(c.oid), current_user::text
	from unnest($1::name[], $2::name[]) as w(schema, name)
	join pg_catalog.pg_namespace s on nspname = schema join pg_catalog.pg_class c on relnamespace = s.oid and relname = name,
	lateral (select array_agg(attname::text) as columns,
			array_agg(attname::text) filter (where (has_schema_privilege(s.oid, 'USAGE') and has_column_privilege(c.oid, attnum, 'SELECT')) is not false) as readable
		from pg_catalog.pg_attribute where attrelid = c.oid and attnum > 0) a`

// findMatches returns the tables that match Database.Patterns, and the matchRow of each by its name.
func (o Settings) findMatches(ctx context.Context, conn *pgx.Conn) ([]replication.Match, map[string]matchRow, error) {
	var patterns []string
	for _, p := range o.Database.Patterns {
		patterns = append(patterns, p.Table)
	}
	for {
		matches, err := replication.MatchTables(ctx, conn, o.Database.Publication, patterns)
		if err != nil || len(matches) == 0 {
			return nil, nil, err
		}
		var schemas, names []string
		for _, m := range matches {
			schemas = append(schemas, m.Schema)
			names = append(names, m.Name)
		}
		rows, _ := conn.Query(ctx, matchRowsSQL, schemas, names) // CollectRows returns the error
		found, err := pgx.CollectRows(rows, pgx.RowToStructByPos[matchRow])
		if err != nil {
			return nil, nil, fmt.Errorf("look up the tables of %s: %w", strings.Join(patterns, ", "), err)
		}
		if len(found) < len(matches) { // one has just been dropped, or has another name now
			continue
		}
		byName := map[string]matchRow{}
		for _, row := range found {
			byName[row.Table] = row
		}
		return matches, byName, nil
	}
}

func (o *Settings) resolvePatterns(ctx context.Context, conn *pgx.Conn, all bool) error {
	db := &o.Database
	if len(db.Patterns) == 0 {
		return nil
	}
	matches, catalog, err := o.findMatches(ctx, conn)
	if err != nil {
		return err
	}
	known := map[string]bool{}
	for _, t := range db.Outbox {
		known[t.Table] = true
	}
	db.Outbox = slices.Clone(db.Outbox) // copies of o share the array and the map
	o.Matches = maps.Collect(maps.All(o.Matches))
	for _, m := range matches {
		t := db.Patterns[m.Pattern]
		t.Table = m.Schema + "." + m.Name
		if strings.Contains(m.Schema, ".") || strings.Contains(t.Table, "*") {
			return hint.Errorf("rename it", "table %s matches a pattern, but walferry cannot read a table with * in its name, or with a dot in its schema's", t.Table)
		}
		isNew := !known[t.Table] && (all || !m.Empty)
		if isNew {
			db.Outbox = append(db.Outbox, t)
			o.matched++
		}
		if _, matchedBefore := o.Matches[t.Table]; isNew || matchedBefore {
			o.Matches[t.Table] = o.newMatch(t, catalog[t.Table])
		}
	}
	return nil
}

// newMatch compares a table with its entry of the configuration.
func (o Settings) newMatch(outbox config.Outbox, row matchRow) table.Match {
	t := Published(o.Table(outbox))
	incomplete := row.checkColumns(t)
	if outbox.OrderColumn != "" && outbox.OrderColumn != config.OwnOrder {
		t.Columns = append(t.Columns, outbox.OrderColumn)
	}
	return table.Match{OID: row.OID, Unfit: cmp.Or(row.checkColumns(t), row.checkRights(t)), Incomplete: incomplete}
}

func (row matchRow) checkColumns(t replication.Table) error {
	for _, column := range t.Columns {
		if !slices.Contains(row.Columns, column) {
			return hint.Errorf("finish its migration, or correct its entry of outbox (docs/guides/migrations.md)", "table %s has no column %q", t, column)
		}
	}
	return nil
}

func (row matchRow) checkRights(t replication.Table) error {
	role := pg.QuoteIdentifier(row.Role)
	for _, column := range t.Columns {
		if !slices.Contains(row.Readable, column) {
			grant := fmt.Sprintf("GRANT USAGE ON SCHEMA %s TO %s; GRANT SELECT ON %s TO %[2]s;", pg.QuoteIdentifier(t.Schema), role, t)
			return hint.Errorf(grant, "walferry's role may not read table %s", t)
		}
	}
	if row.Hidden {
		return hint.Errorf("ALTER ROLE "+role+" BYPASSRLS;", "row-level security would hide rows of table %s from walferry's role", t)
	}
	return nil
}

// CheckPublication is replication.CheckPublication for tables among which are the matches of Resolve. Like the bridge,
// it accepts a match that is incomplete or dropped.
func (o Settings) CheckPublication(ctx context.Context, conn *pgx.Conn, tables []replication.Table) (*replication.Publication, error) {
	matchOf := func(t replication.Table) table.Match { return o.Matches[t.Schema+"."+t.Name] }
	tables = slices.Clone(tables)
	for i, t := range tables {
		if matchOf(t).Incomplete != nil {
			tables[i].Columns = nil
		}
	}
	for {
		p, err := replication.CheckPublication(ctx, conn, o.Database.Publication, tables)
		if err == nil {
			return p, nil
		}
		before := len(tables)
		tables = slices.DeleteFunc(tables, func(t replication.Table) bool { return matchOf(t).Dropped(ctx, conn) })
		if len(tables) == before {
			return p, err
		}
	}
}
