package database

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/replication"
)

// Order says what sorts the rows of an outbox table when a command reads them.
type Order struct {
	Column   string // "" if no column does
	Inferred bool   // order_column does not name Column, so nobody has promised that its values rise
	// ByCommit is true if commit times sort the rows. They are more exact than an inferred column, unless rows are updated.
	ByCommit bool
	// Dropped is true if order_column is config.OwnOrder, and the table seems to have lost that column.
	Dropped bool
}

// OrderOf returns the Order of an entry of Database.Outbox. Before Resolve, and for a missing table, it has only the order_column.
func (o Settings) OrderOf(t config.Outbox) Order {
	if order, resolved := o.Orders[t.Table]; resolved {
		return order
	}
	return Order{Column: t.OrderColumn}
}

// orderRow is what the catalog says about the order of a table's rows.
type orderRow struct {
	Index       int    // in Database.Outbox
	HasOwn      bool   // the table has config.OwnOrder
	HasDropped  bool   // of a dropped column, Postgres keeps only the size, which is 8 for a timestamp
	Rising      string // the first column that can be inferred, or ""
	CommitTimes bool
}

// orderRowsSQL needs no right, and locks no table. $4 is config.OwnOrder.
//
// A sequence with a cache or a larger step gives each session or program a range of its own, so its numbers have no order.
// A column counts only if the role may read it. If the role may read no column, the rows are for another role to read.
const orderRowsSQL = `/* walferry:order */ select i,
		exists (select from pg_catalog.pg_attribute where attrelid = c.oid and attname = $4) as has_own,
		exists (select from pg_catalog.pg_attribute where attrelid = c.oid and attisdropped and attlen = 8) as has_dropped,
		coalesce((select attname::text from pg_catalog.pg_attribute join pg_catalog.pg_type t on t.oid = atttypid
			left join pg_catalog.pg_attrdef f on (adrelid, adnum) = (attrelid, attnum) and attgenerated = ''
			where attrelid = c.oid and attnum > 0
				and (has_column_privilege(c.oid, attnum, 'SELECT') or not has_any_column_privilege(c.oid, 'SELECT'))
				and case when attname = $4 then typcategory in ('D', 'N')
					when typcategory = 'N' and attnotnull then exists (select from pg_catalog.pg_sequence
						where seqcache = 1 and seqincrement = 1 and not seqcycle and seqrelid = any(array(
							select objid from pg_catalog.pg_depend where deptype = 'i'
								and (refclassid, refobjid, refobjsubid) = ('pg_catalog.pg_class'::regclass, attrelid, attnum)
							union all select refobjid from pg_catalog.pg_depend
							where (classid, objid) = ('pg_catalog.pg_attrdef'::regclass, f.oid)
								and pg_get_expr(adbin, 0) like 'nextval(%::regclass)'))) end
			order by attname <> $4, attnum limit 1), '') as rising,
		current_setting('track_commit_timestamp')::bool as commit_times
	from unnest($1::name[], $2::name[], $3::int[]) as w(schema, name, i)
	join pg_catalog.pg_namespace s on nspname = schema join pg_catalog.pg_class c on relnamespace = s.oid and relname = name`

// resolveOrder sets o.Orders. It leaves the configuration as it is, because its hashes are stored.
func (o *Settings) resolveOrder(ctx context.Context, conn *pgx.Conn) error {
	var schemas, names []string
	var indexes []int
	for i, t := range o.Database.Outbox {
		if t.InfersOrder() {
			schema, name, _ := strings.Cut(t.Table, ".")
			schemas = append(schemas, schema)
			names = append(names, name)
			indexes = append(indexes, i)
		}
	}
	if indexes == nil {
		return nil
	}
	rows, _ := conn.Query(ctx, orderRowsSQL, schemas, names, indexes, config.OwnOrder) // CollectRows returns the error
	found, err := pgx.CollectRows(rows, pgx.RowToStructByPos[orderRow])
	if err != nil {
		return fmt.Errorf("look up the order columns: %w", err)
	}
	var timed []string
	for _, row := range found {
		if row.CommitTimes {
			timed = append(timed, o.Database.Outbox[row.Index].Table)
		}
	}
	updated, err := UpdatedTables(ctx, conn, timed...)
	if err != nil {
		return err
	}
	o.Orders = map[string]Order{} // copies of o share the former map
	for _, row := range found {
		t := o.Database.Outbox[row.Index]
		o.Orders[t.Table] = row.order(t, t.Progress.Marks() || slices.Contains(updated, t.Table))
	}
	return nil
}

// order chooses the Order of a table. An updated row has the commit time of the UPDATE.
func (row orderRow) order(t config.Outbox, isUpdated bool) Order {
	namesOwn := t.OrderColumn == config.OwnOrder
	if namesOwn && row.HasOwn {
		return Order{Column: config.OwnOrder}
	}
	order := Order{ByCommit: row.CommitTimes && !isUpdated, Dropped: namesOwn && row.HasDropped}
	if !order.ByCommit && row.Rising != "" {
		order.Column = row.Rising
		order.Inferred = true
	}
	return order
}

// AddOrderSQL adds config.OwnOrder to a table. With its own default at once, Postgres would rewrite the table. Without any, old rows would sort last.
func AddOrderSQL(t replication.Table) string {
	return fmt.Sprintf("ALTER TABLE %s ADD COLUMN %s timestamptz DEFAULT now(), ALTER COLUMN %[2]s SET DEFAULT clock_timestamp();", t, config.OwnOrder)
}
