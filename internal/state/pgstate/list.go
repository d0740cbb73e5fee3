package pgstate

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/state"
)

const listSQL = "select key, value from walferry_state.checkpoints where key in (owner, owner || '" + string(state.DestinationKey) + "')"

// ListOn returns the checkpoints and the recorded destinations in the database of conn, for a caller whose own store may be elsewhere.
// It finds none if the role may not read them.
func ListOn(ctx context.Context, conn *pgx.Conn) (state.Values, error) {
	var readable bool
	err := conn.QueryRow(ctx, `/* walferry:state */ select exists (select from pg_catalog.pg_class c join pg_catalog.pg_namespace s on s.oid = relnamespace
		where nspname = 'walferry_state' and relname = 'checkpoints' and has_schema_privilege(s.oid, 'USAGE') and has_table_privilege(c.oid, 'SELECT'))`).Scan(&readable)
	values := state.Values{}
	if err == nil && readable {
		var key string
		var value []byte
		rows, _ := conn.Query(ctx, listSQL) // ForEachRow returns the error
		_, err = pgx.ForEachRow(rows, []any{&key, &value}, func() error {
			values[key] = value
			return nil
		})
	}
	if err != nil {
		return nil, fmt.Errorf("look for checkpoints in schema walferry_state: %w", err)
	}
	return values, nil
}
