package setup

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/delivery/readers"
	"github.com/walferry/walferry/internal/impl/source/existing"
	"github.com/walferry/walferry/internal/lib/searchpath"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/replication"
)

// noteSources writes the tables and the prefixes of logical messages into lines of the publication's comment, if the role may. Nothing else
// in Postgres shows what walferry reads, and Writer.Check of the package outbox looks for these lines. So does a bridge before it skips
// the rows of a table.
func (s *setup) noteSources(ctx context.Context) error {
	sql, err := s.noteSQL(ctx)
	if err != nil || sql == "" {
		return err
	}
	if err := searchpath.Exec(ctx, s.owner, sql); err != nil {
		return fmt.Errorf("note the sources of events in the comment of publication %q: %w", s.Database.Publication, err)
	}
	return nil
}

// noteSQL returns the statement of noteSources, or "" if the comment is up to date or the role may not change it.
func (s *setup) noteSQL(ctx context.Context) (string, error) {
	var comment string
	var owned bool
	name := replication.QuoteIdentifier(s.Database.Publication)
	err := s.owner.QueryRow(ctx, `/* walferry:comment */ select coalesce(obj_description(oid, 'pg_publication'), ''),
		pg_has_role(pubowner, 'USAGE') and current_setting('transaction_read_only') = 'off'
		from pg_catalog.pg_publication where pubname = $1`, s.Database.Publication).Scan(&comment, &owned)
	if err != nil {
		return "", fmt.Errorf("read the comment of publication %s: %w", name, err)
	}
	stateLabel := existing.StateLabel(s.Database.Slot)
	lines := slices.DeleteFunc(strings.Split(comment, "\n"), func(line string) bool {
		return comment == "" || strings.HasPrefix(line, readers.NoteLabel(s.Database.Slot)) || strings.HasPrefix(line, stateLabel)
	})
	if _, inPostgres := s.Store.(state.Tables); s.Store != nil && !inPostgres {
		lines = append(lines, stateLabel+config.SinkKey(s.Sink))
	}
	noted := strings.Join(append(lines, notesOf(s.Database)...), "\n")
	if !owned || noted == comment {
		return "", nil
	}
	return "COMMENT ON PUBLICATION " + name + " IS " + replication.QuoteLiteral(noted) + ";", nil
}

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
	literal := replication.QuoteLiteral
	var lines []string
	for _, line := range notesOf(db) {
		lines = append(lines, literal(line))
	}
	statement := literal("COMMENT ON PUBLICATION " + replication.QuoteIdentifier(db.Publication) + " IS ")
	return fmt.Sprintf(`EXECUTE pg_catalog.concat(%s, pg_catalog.quote_literal(pg_catalog.concat_ws(pg_catalog.chr(10),
      (SELECT pg_catalog.string_agg(line, pg_catalog.chr(10))
      FROM pg_catalog.pg_publication p, pg_catalog.regexp_split_to_table(pg_catalog.obj_description(p.oid, 'pg_publication'), pg_catalog.chr(10)) line
      WHERE pubname OPERATOR(pg_catalog.=) %s AND NOT pg_catalog.starts_with(line, %s)), %s)))`,
		statement, literal(db.Publication), literal(readers.NoteLabel(db.Slot)), strings.Join(lines, ", "))
}
