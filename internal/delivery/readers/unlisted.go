package readers

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	"github.com/jackc/pgerrcode"
	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/lib/match"
)

// NoteLabel begins the lines of a publication's comment that are about a slot.
func NoteLabel(slot string) string { return "slot " + slot + " reads " }

// TablesLabel begins the line of that comment that lists the tables of a slot.
func TablesLabel(slot string) string { return NoteLabel(slot) + "tables: " }

// TablesLabelSQL is TablesLabel for a row of pg_replication_slots.
func TablesLabelSQL() string { return "format('" + TablesLabel("%s") + "', slot_name)" }

// slotsSQL returns the tables that `walferry init` has noted for each slot in the comment of a publication.
func slotsSQL() string {
	return `/* walferry:slots */ select slot_name::text, substr(line, length(label) + 1) as tables
	from pg_catalog.pg_replication_slots, ` + TablesLabelSQL() + ` label, pg_catalog.pg_publication p,
		regexp_split_to_table(obj_description(p.oid, 'pg_publication'), chr(10)) line
	where database = current_database() and starts_with(line, label)`
}

const pollersSQL = `/* walferry:pollers */ select name, json_agg(key)::text as tables
	from walferry_poll.pollers, jsonb_each(progress)
	where switched is null and value @> '{"polled": true}' group by name`

// Unlisted returns the other readers of the database's tables that Postgres shows, and that have no entry. It misses
// pollers if the role may not read their progress. conn must not be in a transaction.
func (l *List) Unlisted(ctx context.Context, conn *pgx.Conn) ([]string, error) {
	var unlisted []string
	type readerKind struct {
		sql  string
		name func(string) string
	}
	kinds := []readerKind{{sql: slotsSQL(), name: slotName}}
	if mayReadPolling(ctx, conn, "pollers") {
		kinds = append(kinds, readerKind{sql: pollersSQL, name: pollerName})
	}
	for _, kind := range kinds {
		var name, tables string
		rows, _ := conn.Query(ctx, kind.sql) // ForEachRow returns the error
		_, err := pgx.ForEachRow(rows, []any{&name, &tables}, func() error {
			reader := kind.name(name)
			if reader != l.self && !l.Has(reader) && l.sharesAny(tables) {
				unlisted = append(unlisted, reader)
			}
			return nil
		})
		if err != nil && !isMissingOrForbidden(err) {
			return nil, fmt.Errorf("look for other readers of the outbox tables: %w", err)
		}
	}
	slices.Sort(unlisted)
	return slices.Compact(unlisted), nil
}

// slotReadersSQL returns an array with the name that each slot of the database would have as a reader.
func slotReadersSQL() string {
	return `select array_agg('` + slotName("") + `' || slot_name) from pg_catalog.pg_replication_slots where database = current_database()`
}

// Absent returns the other listed readers of the database's tables that show no sign of life in this Postgres database.
// A copy has such readers. conn must not be in a transaction.
func (l *List) Absent(ctx context.Context, conn *pgx.Conn) (absent []Entry, _ error) {
	var present []string
	queries := []string{slotReadersSQL()}
	if mayReadPolling(ctx, conn, "pollers") {
		queries = append(queries, `select array_agg('`+pollerName("")+`' || name) from walferry_poll.pollers where expires > now()`)
	}
	for _, sql := range queries {
		var names []string
		err := conn.QueryRow(ctx, "/* walferry:present */ "+sql).Scan(&names)
		if err != nil && !isMissingOrForbidden(err) {
			return nil, fmt.Errorf("look for the other readers of the outbox tables: %w", err)
		}
		present = append(present, names...)
	}
	for _, table := range slices.Sorted(maps.Keys(l.own)) {
		for _, e := range l.Others(table, "") {
			isConfigured := e.database != ""
			isNamed := slices.ContainsFunc(absent, func(named Entry) bool { return named.Reader == e.Reader })
			if !isConfigured && !isNamed && !slices.Contains(present, e.Reader) {
				absent = append(absent, e)
			}
		}
	}
	return absent, nil
}

// sharesAny reports whether a JSON array of names and patterns has a table of the database.
func (l *List) sharesAny(array string) bool {
	var names []string
	_ = json.Unmarshal([]byte(array), &names) // a comment that somebody has edited names no table
	for own := range l.own {
		if slices.ContainsFunc(names, func(name string) bool { return (&Entry{Outbox: name}).reads(own, 0) }) {
			return true
		}
	}
	return false
}

// mayReadPolling is false if a relation of the schema walferry_poll is missing or forbidden. A query of it would then
// leave an error in the server's log.
func mayReadPolling(ctx context.Context, conn *pgx.Conn, relation string) (may bool) {
	err := conn.QueryRow(ctx, `/* walferry:readable */ select exists (select from pg_catalog.pg_class c join pg_catalog.pg_namespace s on s.oid = relnamespace
		where nspname = 'walferry_poll' and relname = $1 and has_schema_privilege(s.oid, 'USAGE') and has_any_column_privilege(c.oid, 'SELECT'))`,
		relation).Scan(&may)
	return may || err != nil
}

// isMissingOrForbidden reports whether a query has failed because its table does not exist, or may not be read.
func isMissingOrForbidden(err error) bool {
	return match.SQLState(pgerrcode.UndefinedTable, pgerrcode.InsufficientPrivilege)(err)
}
