package commands

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/commands/columnguess"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery/cascades"
	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/lib/webroles"
	"github.com/walferry/walferry/internal/table"
	"github.com/walferry/walferry/replication"
)

// exposedSQL finds the tables that the roles of a web API may use without row-level security.
// The last column says that the right is that of PUBLIC.
const exposedSQL = `/* walferry:exposed */ select n::int - 1, string_agg(quote_ident(rolname), ', ' order by rolname),
		bool_or(has_table_privilege('public', c.oid, 'SELECT, INSERT, UPDATE, DELETE'))
	from unnest($1::name[], $2::name[]) with ordinality as w(schema, name, n)
	join pg_catalog.pg_namespace s on nspname = schema join pg_catalog.pg_class c on relnamespace = s.oid and relname = name
	join pg_catalog.pg_roles r on rolname = any(` + webroles.NamesSQL + `)
	where not relrowsecurity and has_schema_privilege(r.oid, s.oid, 'USAGE')
		and (has_any_column_privilege(r.oid, c.oid, 'SELECT, INSERT, UPDATE') or has_table_privilege(r.oid, c.oid, 'DELETE'))
	group by n order by n`

// InspectTables returns what `walferry init` and `walferry doctor` both warn of: outbox tables that are open to the web, lack a column that only
// some commands need, have one that the configuration does not follow, or have a cascade that prevents pruning.
// Resolve the patterns of db first.
func InspectTables(ctx context.Context, db database.DB, conn *pgx.Conn) (found finding.List, err error) {
	_, tables := db.Tables()
	var schemas, names, times, orders []string
	for i, t := range tables {
		schemas, names = append(schemas, t.Schema), append(names, t.Name)
		order, timeColumn := db.OrderOf(db.Database.Outbox[i]), db.Database.Outbox[i].TimeColumn
		if order.Dropped && timeColumn == config.OwnOrder { // another warning has the same cure
			timeColumn = ""
		}
		times, orders = append(times, timeColumn), append(orders, order.Column)
	}
	var (
		i                   int
		roles, column, kind string
		public, isTime      bool
	)
	rows, _ := conn.Query(ctx, exposedSQL, schemas, names) // ForEachRow returns the error
	_, err = pgx.ForEachRow(rows, []any{&i, &roles, &public}, func() error {
		from := roles
		if public {
			from += ", PUBLIC"
		}
		found.Add(finding.Warning, "exposed table", fmt.Sprintf("%s is open to %s", tables[i], roles),
			"if Supabase or PostgREST serves its schema, their clients can read or forge events. Keep the outbox in a schema that is not served",
			fmt.Sprintf("REVOKE ALL ON %s FROM %s;", tables[i], from))
		return nil
	})
	if err == nil {
		rows, _ = conn.Query(ctx, optionColumnsSQL, schemas, names, times, orders)
		_, err = pgx.ForEachRow(rows, []any{&i, &isTime, &column, &kind}, func() error {
			found = append(found, wrongColumn(tables[i], db.Database.Outbox[i].Progress.By, isTime, column, kind))
			return nil
		})
	}
	if err != nil {
		return nil, fmt.Errorf("read the permissions and columns of the outbox tables: %w", err)
	}
	cascades, err := cascades.Review(ctx, conn, db.Settings)
	if err != nil {
		return nil, err
	}
	reviewed, err := reviewTables(ctx, db, conn)
	return slices.Concat(found, cascades, reviewed), err
}

// countingTime is how long reviewTables goes on to count the rows of further tables. A pattern may match thousands.
const countingTime = 5 * time.Second

// reviewTables is columnguess.Table.Review for each outbox table.
func reviewTables(ctx context.Context, db database.DB, conn *pgx.Conn) (found finding.List, err error) {
	_, published := db.Tables()
	tables, err := columnguess.Read(ctx, conn, published...)
	if err != nil {
		return nil, err
	}
	began, source := time.Now(), db.Source()
	for i, t := range tables {
		outbox := &db.Database.Outbox[i]
		use := columnguess.Use{
			Read:  slices.Concat(published[i].Columns, outbox.Columns[:], []string{outbox.OrderColumn, outbox.TimeColumn}),
			Kafka: db.Sink.IsKafka(), NoCounts: time.Since(began) > countingTime,
		}
		if !outbox.KeyIsBytes() && outbox.DebeziumOptions == nil {
			use.TextKey = outbox.Columns[decode.RoleAggregateID]
		}
		use.Tombstones = columnguess.TombstonesOf(outbox)
		use.Order, use.Progress = source.RowUse(outbox)
		more, err := t.Review(ctx, use)
		if err != nil {
			return found, err
		}
		found = append(found, more...)
	}
	return found, nil
}

// optionColumnsSQL finds each time_column ($3) and order_column ($4) that its table does not have, and each time_column that holds no time.
const optionColumnsSQL = `/* walferry:options */ select n::int - 1, is_time, wanted::text, coalesce(format_type(atttypid, null), '')
	from unnest($1::name[], $2::name[], $3::name[], $4::name[]) with ordinality as w(schema, name, time_column, order_column, n)
	cross join lateral (values (true, time_column), (false, order_column)) as v(is_time, wanted)
	join pg_catalog.pg_namespace s on nspname = schema join pg_catalog.pg_class c on relnamespace = s.oid and relname = name
	left join pg_catalog.pg_attribute on attrelid = c.oid and attname = wanted left join pg_catalog.pg_type t on t.oid = atttypid
	where wanted <> '' and (t.oid is null or is_time and typoutput::text not in ('timestamptz_out', 'timestamp_out', 'date_out')) order by n, is_time`

// The definitions of the columns that time_column and order_column name, in a table that `walferry init` creates.
const (
	TimeColumnSQL  = "timestamptz NOT NULL DEFAULT pg_catalog.now()"
	OrderColumnSQL = "bigint GENERATED BY DEFAULT AS IDENTITY"
)

// wrongColumn describes a column that has the type kind, or is missing if that is "".
func wrongColumn(t replication.Table, progress string, isTime bool, column, kind string) finding.Finding {
	f := finding.Finding{Status: finding.Warning, Name: "order_column", Why: "repair and the other commands that publish or compare rows fail"}
	definition := OrderColumnSQL
	if progress == config.BySnapshot {
		definition += " UNIQUE"
	}
	definition += "; -- rewrites the table"
	if isTime {
		f.Name, f.Why, definition = "time_column", "`walferry prune` fails", TimeColumnSQL+";"
	}
	f.Cure = []string{"correct outbox." + f.Name}
	if kind != "" {
		f.Found = fmt.Sprintf("column %q of %s has the type %s, not timestamptz, timestamp or date", column, t, kind)
		return f
	}
	f.Found = fmt.Sprintf("table %s has no column %q", t, column)
	add := fmt.Sprintf("ALTER TABLE %s ADD COLUMN %s %s", t, pg.QuoteIdentifier(column), definition)
	if isTime && column == config.OwnOrder {
		add = database.AddOrderSQL(t)
	}
	f.Cure = []string{f.Cure[0] + ", or add the column:", add}
	return f
}

// Updated returns database.UpdatedTables for the tables of the queries, as a set.
func Updated(ctx context.Context, snapshot *table.Snapshot, queries []table.Query) (map[string]bool, error) {
	var names []string
	for _, q := range queries {
		names = append(names, q.Table.Schema+"."+q.Table.Name)
	}
	updated := map[string]bool{}
	return updated, snapshot.With(func(conn *pgx.Conn) error {
		found, err := database.UpdatedTables(ctx, conn, names...)
		for _, name := range found {
			updated[name] = true
		}
		return err
	})
}
