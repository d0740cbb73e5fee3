package database

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/proof/table"
)

// Queries returns a query for all rows of each outbox table. Call Resolve first.
func (o Settings) Queries() (queries []table.Query) {
	for i, t := range o.Database.Outbox {
		queries = append(queries, table.Query{Table: o.Table(t), Source: i, OrderColumn: t.OrderColumn, Large: LargeRows(o), Match: o.Matches[t.Table]})
	}
	return queries
}

// OpenTables takes a snapshot of the database, and then resolves the patterns of o, so that it has every table that the snapshot sees.
func (o *Settings) OpenTables(ctx context.Context) (*table.Snapshot, error) {
	cfg, err := o.ServerConfig(ctx)
	if err != nil {
		return nil, err
	}
	open := table.Open
	if o.Pooled {
		open = table.OpenPooled
	}
	snapshot, err := open(ctx, cfg, "")
	if err != nil {
		return nil, err
	}
	if err := snapshot.With(func(conn *pgx.Conn) error { return o.Resolve(ctx, conn) }); err != nil {
		snapshot.Close(ctx)
		return nil, err
	}
	return snapshot, nil
}

// Resolve adds the tables that match Database.Patterns now to Database.Outbox. Commands that read or change tables call it first. Like the
// bridge, it ignores a table that is neither published nor written to. It also clears config.OwnOrder for tables without that column.
func (o *Settings) Resolve(ctx context.Context, conn *pgx.Conn) error {
	return o.resolve(ctx, conn, false)
}

// ConfiguredOutbox returns Database.Outbox without the entries that Resolve has added.
func (o Settings) ConfiguredOutbox() []config.Outbox {
	return o.Database.Outbox[:len(o.Database.Outbox)-o.Resolved]
}

// ResolveAll is like Resolve, but ignores no table.
func (o *Settings) ResolveAll(ctx context.Context, conn *pgx.Conn) error {
	return o.resolve(ctx, conn, true)
}

func (o *Settings) resolve(ctx context.Context, conn *pgx.Conn, all bool) error {
	if err := o.resolvePatterns(ctx, conn, all); err != nil {
		return err
	}
	return o.resolveOrder(ctx, conn)
}

func (o *Settings) resolveOrder(ctx context.Context, conn *pgx.Conn) error {
	var schemas, names []string
	var indexes []int
	for i, t := range o.Database.Outbox {
		schema, name, _ := strings.Cut(t.Table, ".")
		if t.OrderColumn == config.OwnOrder && t.Progress.By == "" {
			schemas, names, indexes = append(schemas, schema), append(names, name), append(indexes, i)
		}
	}
	if indexes == nil {
		return nil
	}
	type unordered struct {
		Index   int
		Dropped bool // of a dropped column, Postgres keeps only the size, which is 8 for a timestamp
	}
	rows, _ := conn.Query(ctx, `/* walferry:unordered */ select i,
			exists (select from pg_catalog.pg_attribute where attrelid = c.oid and attisdropped and attlen = 8)
		from unnest($1::name[], $2::name[], $3::int[]) as w(schema, name, i)
		join pg_catalog.pg_namespace s on nspname = schema join pg_catalog.pg_class c on relnamespace = s.oid and relname = name
		where not exists (select from pg_catalog.pg_attribute where attrelid = c.oid and attname = $4)`, schemas, names, indexes, config.OwnOrder)
	lacking, err := pgx.CollectRows(rows, pgx.RowToStructByPos[unordered]) // it returns the error of Query
	if err != nil {
		return fmt.Errorf("look up the order columns: %w", err)
	}
	missing := map[string]bool{} // copies of o share the map and the array
	maps.Copy(missing, o.MissingOrder)
	o.Database.Outbox = slices.Clone(o.Database.Outbox)
	for _, l := range lacking {
		t := &o.Database.Outbox[l.Index]
		t.OrderColumn = ""
		missing[t.Table] = l.Dropped
	}
	o.MissingOrder = missing
	return nil
}
