package database

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"
)

const updatedSQL = `/* walferry:updated */ with recursive tree(name, relid) as (
		select name, c.oid from pg_catalog.pg_class c join pg_catalog.pg_namespace s on s.oid = relnamespace
		join unnest($1::text[]) as name on (nspname, relname) = (split_part(name, '.', 1)::name, substr(name, strpos(name, '.') + 1)::name)
		union select name, inhrelid from pg_catalog.pg_inherits join tree on inhparent = relid)
	select distinct name from tree where pg_stat_get_tuples_updated(relid) > 0`

// UpdatedTables returns those of the tables, given as schema.table, for which Postgres' statistics have an UPDATE, also in a partition. It needs
// no right and takes no lock. The statistics lag, and a crash resets them, so other tables may have been updated too.
func UpdatedTables(ctx context.Context, conn *pgx.Conn, tables ...string) ([]string, error) {
	if len(tables) == 0 {
		return nil, nil
	}
	rows, _ := conn.Query(ctx, updatedSQL, tables) // CollectRows returns the error
	updated, err := pgx.CollectRows(rows, pgx.RowTo[string])
	if err != nil {
		return nil, fmt.Errorf("read the statistics of the outbox tables: %w", err)
	}
	return updated, nil
}
