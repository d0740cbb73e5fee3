package deadletter

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/state"
)

// catalog has the types of the columns of tables, by schema.table and column.
type catalog map[string]map[string]decode.Type

// typesSQL follows domains, because the decoder knows one over bytea, json or jsonb by its base type. It needs no right
// on the table.
const typesSQL = `/* walferry:types */ with recursive typed(name, type, modifier) as (
		select attname::text, atttypid, atttypmod from pg_catalog.pg_attribute join pg_catalog.pg_class c on c.oid = attrelid
		join pg_catalog.pg_namespace s on s.oid = relnamespace where nspname || '.' || relname = $1 and attnum > 0 and not attisdropped
	union all
		select name, typbasetype, greatest(modifier, typtypmod) from typed join pg_catalog.pg_type t on t.oid = type where typtype = 'd')
	select name, type, modifier from typed join pg_catalog.pg_type t on t.oid = type where typtype <> 'd'`

// complete gives a dead letter of the first form the types that its table has now. Without them, a bytea would be
// published as hex digits. reason says why that is not possible.
func (c catalog) complete(ctx context.Context, db database.DB, l *state.Letter) (reason string, _ error) {
	if len(l.Types) == len(l.Columns) {
		return "", nil
	}
	if c[l.Where] == nil {
		types := map[string]decode.Type{}
		err := db.PG.With(ctx, func(conn *pgx.Conn) error {
			name := ""
			t := decode.Type{}
			rows, _ := conn.Query(ctx, typesSQL, l.Where) // ForEachRow returns the error
			_, err := pgx.ForEachRow(rows, []any{&name, &t.OID, &t.Modifier}, func() error {
				types[name] = t
				return nil
			})
			return err
		})
		if err != nil {
			return "", fmt.Errorf("look up the types of table %s, for a dead letter of an earlier version: %w", l.Where, err)
		}
		c[l.Where] = types
	}
	if len(c[l.Where]) == 0 {
		return "an earlier version of walferry has written it without the types of its columns, and its table does not exist any more", nil
	}
	l.Types = nil
	for _, name := range l.Columns {
		l.Types = append(l.Types, c[l.Where][name])
	}
	return "", nil
}
