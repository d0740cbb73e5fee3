package database

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/replication"
)

// NotMigrated returns the error for a table with the option external that does not exist. It wraps replication.ErrNoTable.
func NotMigrated(t replication.Table) error {
	return &hint.Error{
		Reason: fmt.Sprintf("table %s does not exist, and walferry does not create it, because outbox.external is set", t),
		Hint:   "run the application's migration, and then `walferry init`. If the table has another name, correct outbox.table",
		Err:    replication.ErrNoTable,
	}
}

// CheckMigrated returns NotMigrated for the first external table that does not exist. It needs no right.
func (o Settings) CheckMigrated(ctx context.Context, conn *pgx.Conn) error {
	var external []string
	for _, t := range o.Database.Outbox {
		if t.External {
			external = append(external, t.Table)
		}
	}
	if external == nil {
		return nil
	}
	var missing string
	err := conn.QueryRow(ctx, `/* walferry:migrated */ select name from unnest($1::text[]) as name where not exists (
		select from pg_catalog.pg_class join pg_catalog.pg_namespace s on s.oid = relnamespace where nspname || '.' || relname = name) limit 1`, external).Scan(&missing)
	switch {
	case errors.Is(err, pgx.ErrNoRows):
		return nil
	case err != nil:
		return fmt.Errorf("look up the external outbox tables: %w", err)
	}
	schema, name, _ := strings.Cut(missing, ".")
	return NotMigrated(replication.Table{Schema: schema, Name: name})
}
