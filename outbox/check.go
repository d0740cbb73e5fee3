package outbox

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
)

// Querier is a *pgxpool.Pool or a *pgx.Conn.
type Querier interface {
	QueryRow(ctx context.Context, sql string, args ...any) pgx.Row
}

// Check returns why events of w cannot be written, or why walferry would not read them. It writes nothing. Call it when the service starts,
// with the role that writes the events, which needs no further rights.
//
// Check does not see whether walferry runs at the moment. It need not: Postgres keeps the events until walferry has read them.
//
// Check relies on the tables and prefixes that `walferry init` has noted in the publication's comment. After you add a table to walferry's
// configuration, run `walferry init` as the publication's owner to update that note. If a slot has no note, Check assumes that walferry
// reads every published table. For a prefix, see [ErrPrefixUnknown].
//
// A table that walferry polls needs no publication and no slot. Polling finds no logical messages.
func (w *Writer) Check(ctx context.Context, db Querier) error {
	return w.findings(func(query string, args ...any) row { return db.QueryRow(ctx, query, args...) })
}

// CheckSQL is [Writer.Check] for database/sql.
func (w *Writer) CheckSQL(ctx context.Context, db *sql.DB) error {
	return w.findings(func(query string, args ...any) row { return db.QueryRowContext(ctx, query, args...) })
}

type row interface{ Scan(dest ...any) error }

// readers has what must exist for walferry to read events: of table $3.$4, or of messages if $4 is empty.
// From Postgres 19 on, the first slot turns logical decoding on, so with effective_wal_level replica only a slot is missing.
const readers = `SELECT CASE WHEN current_setting('effective_wal_level', true) IN ('replica', 'logical') THEN 'logical' ELSE current_setting('wal_level') END,
	CASE WHEN $4::text = '' THEN EXISTS (SELECT FROM pg_catalog.pg_publication WHERE $1::text IN ('', pubname))
		ELSE EXISTS (SELECT FROM pg_catalog.pg_publication_tables t JOIN pg_catalog.pg_publication USING (pubname)
			WHERE pubinsert AND to_jsonb(t)->>'rowfilter' IS NULL AND schemaname = $3::text AND tablename = $4::text AND $1::text IN ('', pubname)) END,
	count(slot_name), count(slot_name) FILTER (WHERE wal_status = 'lost'), ` + hasPollers + `
	FROM pg_catalog.pg_replication_slots WHERE ` + candidate

// candidate selects the slots that walferry may read from, given Config.Slot as $2. One that ends in _retain only keeps WAL for replays.
const candidate = `plugin = 'pgoutput' AND NOT temporary AND database = current_database()
	AND (slot_name = $2::text OR $2::text = '' AND slot_name !~ '_retain$')`

func (w *Writer) findings(query func(query string, args ...any) row) error {
	_, args := w.statement([][]any{make([]any, len(w.columns))})
	var found []error
	var plan string
	// EXPLAIN checks names, types and rights like the statement itself, and does not run it.
	if err := query("EXPLAIN "+w.one, args...).Scan(&plan); err != nil {
		found = append(found, fmt.Errorf("outbox: events cannot be written: %w%s", err, w.remedy(err)))
	}
	var level string
	var published, polls bool
	var slots, lost int
	if err := query(readers, w.cfg.Publication, w.cfg.Slot, w.schema, w.table).Scan(&level, &published, &slots, &lost, &polls); err != nil {
		return errors.Join(append(found, fmt.Errorf("outbox: check who reads the events: %w", err))...)
	}
	if polls {
		if decided, err := w.checkPolling(query, slots); decided {
			return errors.Join(append(found, err)...)
		}
	}
	add := func(format string, args ...any) {
		found = append(found, fmt.Errorf("outbox: nobody reads the events: "+format, args...))
	}
	if level != "logical" {
		add("wal_level is %s: set it to logical, and restart Postgres", level)
	}
	switch {
	case published && slots > lost:
		found = append(found, w.checkSource(query))
	case published:
	case w.table == "":
		add("there is no publication%s: run `walferry init`", named(w.cfg.Publication))
	default:
		add("no publication%s has the inserts into %s.%s: run `walferry init`", named(w.cfg.Publication), w.schema, w.table)
	}
	switch slots {
	case 0:
		add("this database has no replication slot%s: run `walferry init`", named(w.cfg.Slot))
	case lost:
		add("the replication slot%s is lost, because Postgres has invalidated it: run `walferry repair`", named(w.cfg.Slot))
	}
	return errors.Join(found...)
}

// ErrPrefixUnknown is in the error of [Writer.Check] if the database does not show which prefixes walferry reads. The events may be read or not.
var ErrPrefixUnknown = errors.New("outbox: cannot see whether anybody reads the events")

// notes has a JSON string for each slot that may be walferry's, with a line for each list that `walferry init` has noted for it.
const notes = `SELECT coalesce(json_agg(coalesce((SELECT string_agg(substr(line, length(label) + 1), chr(10))
		FROM pg_catalog.pg_publication p, regexp_split_to_table(obj_description(p.oid, 'pg_publication'), chr(10)) line
		WHERE $1::text IN ('', pubname) AND starts_with(line, label)), '')), '[]')::text
	FROM pg_catalog.pg_replication_slots, format('slot %s reads %s: ', slot_name, $3::text) label
	WHERE wal_status IS DISTINCT FROM 'lost' AND ` + candidate

// checkSource looks for the table or the prefix in the comments of publications.
func (w *Writer) checkSource(query func(query string, args ...any) row) error {
	kind, name := "tables", w.schema+"."+w.table
	if w.table == "" {
		kind, name = "messages", w.cfg.MessagePrefix
	}
	var text []byte
	var slots []string
	err := query(notes, w.cfg.Publication, w.cfg.Slot, kind).Scan(&text)
	if err == nil {
		err = json.Unmarshal(text, &slots)
	}
	if err != nil {
		return fmt.Errorf("outbox: check who reads the events: %w", err)
	}
	finding := ErrPrefixUnknown
	for list := range strings.Lines(strings.Join(slots, "\n")) {
		var patterns []string
		if json.Unmarshal([]byte(list), &patterns) != nil {
			continue
		}
		finding = errors.New("outbox: nobody reads the events")
		for _, pattern := range patterns {
			if regexp.MustCompile("(?s)^" + strings.ReplaceAll(regexp.QuoteMeta(pattern), `\*`, ".*") + "$").MatchString(name) {
				return nil
			}
		}
	}
	const remedy = "%w: no publication names the %s %q in its comment: set it in walferry's option %s, and run `walferry init` as the publication's owner"
	switch {
	case w.table == "":
		return fmt.Errorf(remedy, finding, "prefix", name, "messages")
	case slices.Contains(slots, ""): // that slot may read all that is published
		return nil
	}
	return fmt.Errorf(remedy, finding, "table", name, "outbox")
}

// named returns the configured name for an error, if there is one.
func named(name string) string {
	if name == "" {
		return ""
	}
	return fmt.Sprintf(" %q", name)
}

// remedy says what to do about an error of Postgres.
func (w *Writer) remedy(err error) string {
	var refused interface{ SQLState() string } // of pgx and of lib/pq
	if !errors.As(err, &refused) {
		return ""
	}
	switch code := refused.SQLState(); {
	case code == "42501" && w.table == "": // insufficient privilege
		return "; GRANT EXECUTE ON FUNCTION pg_logical_emit_message to the role of this service"
	case code == "42501":
		return "; its owner can GRANT INSERT ON " + w.name("") + " to the role of this service"
	case code == "42P01", code == "3F000": // undefined table or schema
		return "; run `walferry init`, or Writer.Schema in a migration"
	case code == "42703" && len(w.cfg.Headers) > 0: // undefined column
		return "; Config.Headers must be columns: ALTER TABLE " + w.name("") + " ADD COLUMN … text"
	case code == "42703":
		return "; Config.Columns says which columns have other names, or do not exist"
	case code == "42804": // datatype mismatch
		return "; a payload column of type bytea needs Config.Binary, one of type text Config.Text, and json or jsonb neither"
	}
	return ""
}
