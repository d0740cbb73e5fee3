package setup

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/delivery/readers"
	"github.com/walferry/walferry/internal/lib/pg"
)

// notesOf returns the lines of the comment that are about a database's slot.
func notesOf(db config.Database) (lines []string) {
	var prefixes []string
	for _, m := range db.Messages {
		if m.Prefix != "" {
			prefixes = append(prefixes, m.Prefix)
		}
	}
	tables := []string{}
	for _, p := range db.Patterns {
		tables = append(tables, p.Table)
	}
	patterns := tables
	for _, t := range db.Outbox {
		if !slices.ContainsFunc(patterns, func(pattern string) bool { return decode.Match(pattern, t.Table) }) {
			tables = append(tables, t.Table)
		}
	}
	note := func(kind string, names []string) {
		list, _ := json.Marshal(names) // strings cannot fail
		lines = append(lines, readers.NoteLabel(db.Slot)+kind+": "+string(list))
	}
	note("tables", tables)
	if len(prefixes) > 0 {
		note("messages", prefixes)
	}
	return lines
}

// printedNoteSQL is noteSQL in PL/pgSQL, for a script that does not know the present comment. It has no %, which a migration tool may take for a parameter.
func printedNoteSQL(db config.Database) string {
	literal := pg.QuoteLiteral
	var lines []string
	for _, line := range notesOf(db) {
		lines = append(lines, literal(line))
	}
	statement := literal("COMMENT ON PUBLICATION " + pg.QuoteIdentifier(db.Publication) + " IS ")
	return fmt.Sprintf(`EXECUTE pg_catalog.concat(%s, pg_catalog.quote_literal(pg_catalog.concat_ws(pg_catalog.chr(10),
      (SELECT pg_catalog.string_agg(line, pg_catalog.chr(10))
      FROM pg_catalog.pg_publication p, pg_catalog.regexp_split_to_table(pg_catalog.obj_description(p.oid, 'pg_publication'), pg_catalog.chr(10)) line
      WHERE pubname OPERATOR(pg_catalog.=) %s AND NOT pg_catalog.starts_with(line, %s)), %s)))`,
		statement, literal(db.Publication), literal(readers.NoteLabel(db.Slot)), strings.Join(lines, ", "))
}
