package poll

import (
	"context"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/lib/hint"
)

// CheckNotRenamed is for a table that does not exist. It fails if the table that was polled under its name now has another name, which the
// configuration lacks. systemID is that of the server.
func (db *Database) CheckNotRenamed(ctx context.Context, conn *pgx.Conn, t *Table, systemID string) error {
	record, err := db.Entry.Find(ctx, conn)
	if err != nil || record == nil {
		return err
	}
	place, polled := record.Places[t.Name()]
	if !polled || !place.Polled || place.SystemID != systemID {
		return nil
	}
	var name string
	err = conn.QueryRow(ctx, `select coalesce(max(nspname || '.' || relname), '') from pg_catalog.pg_class c
		join pg_catalog.pg_namespace s on s.oid = relnamespace where c.oid = $1 and relkind in ('r', 'p')`, place.OID).Scan(&name)
	if err != nil {
		return fmt.Errorf("look for the former table %s: %w", t.SQLName(), err)
	}
	if name == "" || name == t.Name() || slices.ContainsFunc(db.Tables, func(other Table) bool { return other.Name() == name }) {
		return nil
	}
	return hint.Errorf("correct outbox.table; to poll both tables, add the new name to outbox", "table %s was renamed to %s", t.SQLName(), name)
}
