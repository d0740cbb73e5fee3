package wal

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery/readers"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/sink"
)

// `walferry init` adds a table to the publication before the leader has the new configuration. In the same transaction, it notes the table in the
// publication's comment. So a session asks that comment before it skips the first row of a table.

// noteTimeout limits the time for reading the comment.
const noteTimeout = 30 * time.Second

// joinedTables reads the comment for one session.
type joinedTables struct {
	db        *database.DB
	noted     []string  // names and patterns
	readAt    event.LSN // the comment is at least as new as the commits before this
	allTables bool      // the publication is FOR ALL TABLES
}

// check implements history.FormerSources.Joined. A publication FOR ALL TABLES may have thousands of other tables, so there it asks again only for one
// that looks like an outbox.
func (j *joinedTables) check(ctx context.Context, table string, looksLikeOutbox bool, at event.Position) error {
	stale := at.CommitLSN >= j.readAt
	if stale && (looksLikeOutbox || !j.allTables) {
		if err := j.read(ctx); err != nil {
			return source.Restart(fmt.Errorf("find out whether `walferry init` has added table %s: %w", table, err))
		}
	}
	if slices.ContainsFunc(j.noted, func(pattern string) bool { return decode.Match(pattern, table) }) {
		return &joinedError{table, at}
	}
	return nil
}

func (j *joinedTables) read(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, noteTimeout)
	defer cancel()
	var comment, end string
	err := j.db.PG.With(ctx, func(conn *pgx.Conn) error {
		if err := conn.QueryRow(ctx, `/* walferry:end */ select pg_current_wal_insert_lsn()::text`).Scan(&end); err != nil {
			return err
		}
		err := conn.QueryRow(ctx, `/* walferry:noted */ select coalesce(obj_description(oid, 'pg_publication'), ''), puballtables
			from pg_catalog.pg_publication where pubname = $1`, j.db.Database.Publication).Scan(&comment, &j.allTables)
		if errors.Is(err, pgx.ErrNoRows) { // the watch reports that
			return nil
		}
		return err
	})
	if err != nil {
		return err
	}
	j.noted = nil
	for line := range strings.Lines(comment) {
		if list, ok := strings.CutPrefix(line, readers.TablesLabel(j.db.Database.Slot)); ok {
			_ = json.Unmarshal([]byte(list), &j.noted) // a line that somebody has edited names no table
		}
	}
	j.readAt, err = event.ParseLSN(end)
	return err
}

// joinedError stops a session before a row of a table that only a newer configuration has. The bridge tries again, so that a reload or another
// instance can take over.
type joinedError struct {
	table string
	at    event.Position
}

func (e *joinedError) Error() string {
	return fmt.Sprintf("the row at %s is in table %s, which `walferry init` has added for this slot, and which this configuration does not have", e.at, e.table)
}

// Class implements source.Classified.
func (e *joinedError) Class() (sink.Class, string) {
	return sink.Retry, "reload or restart walferry with the configuration that has the table. To give up its rows, add it to ignore.tables. Nothing is lost until then"
}
