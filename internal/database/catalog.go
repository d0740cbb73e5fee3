package database

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/lib/searchpath"
	"github.com/walferry/walferry/internal/route/debezium"
)

// describeSQL describes columns of table $1.$2. $3 are their names, $4 and $5 the types that they had when a row was written. It follows
// domains and arrays down to a plain type. It takes no lock on the table, and needs no right on it.
const describeSQL = `
with recursive wanted(name, type, modifier, n, is_array, depth) as (
		select *, false, 0 from unnest($3::text[], $4::oid[], $5::int[]) with ordinality
	union all
		select name, case typtype when 'd' then typbasetype else typelem end, greatest(modifier, typtypmod), n,
			is_array or typtype <> 'd', depth + 1
		from wanted join pg_type t on t.oid = type where typtype = 'd' or typcategory = 'A'
)
select distinct on (n) coalesce(t.typname::text, ''), modifier, is_array,
	array(select enumlabel::text from pg_enum where enumtypid = type order by enumsortorder),
	a.attnotnull or declared.typnotnull, coalesce(pg_catalog.pg_get_expr(adbin, 0), '')
from wanted
left join pg_type t on t.oid = type
left join pg_attribute a on attname = name and attrelid = (
	select c.oid from pg_class c join pg_namespace s on s.oid = relnamespace where nspname = $1 and relname = $2)
left join pg_type declared on declared.oid = atttypid
left join pg_attrdef on adrelid = attrelid and adnum = attnum and attgenerated = ''
order by n, depth desc`

// describe is a debezium.Catalog. It reads the catalog as it is now, which may be later than the row was written.
func (o DB) describe(ctx context.Context, l *decode.Layout) ([]debezium.Column, error) {
	columns, _ := debezium.Assume(l)
	table := l.Schema + "." + l.Table
	if o.Offline {
		o.Log.Warn().Str("table", table).Msg("without Postgres, types, NOT NULL and defaults in Debezium's schemas are assumed")
		return columns, nil
	}
	names, types, modifiers := make([]string, len(columns)), make([]uint32, len(columns)), make([]int32, len(columns))
	for i, t := range l.Types {
		names[i], types[i], modifiers[i] = l.Columns[i].Name, t.OID, t.Modifier
	}
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	var gone []string
	err := o.PG.With(ctx, func(conn *pgx.Conn) error {
		// These settings decide how a default is printed.
		if _, err := conn.Exec(ctx, "begin; set local DateStyle = ISO; set local TimeZone = UTC; set local IntervalStyle = postgres"); err != nil {
			return err
		}
		defer func() { _, _ = conn.Exec(ctx, "rollback") }() // or else a pooler closes its session
		var c debezium.Column
		var notNull *bool
		i := 0
		args := []any{l.Schema, l.Table, names, types, modifiers}
		targets := []any{&c.Type, &c.Modifier, &c.Array, &c.Labels, &notNull, &c.Default}
		_, err := searchpath.ForEachRow(ctx, conn, describeSQL, args, targets, func() error {
			c.NotNull = columns[i].NotNull
			if notNull != nil {
				c.NotNull = *notNull
			} else if types[i] != 0 {
				gone = append(gone, names[i])
			}
			columns[i], i = c, i+1
			return nil
		})
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("read the definition of table %s: %w", table, err)
	}
	if len(gone) > 0 {
		o.Log.Warn().Str("table", table).Strs("columns", gone).
			Msg("the table or these columns were dropped or renamed after rows were written: NOT NULL and defaults in Debezium's schemas are assumed")
	}
	return columns, nil
}
