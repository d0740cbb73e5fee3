package database

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/proof/table"
)

// Queries returns a query for all rows of each outbox table. Call Resolve first.
func (o Settings) Queries() (queries []table.Query) {
	for i, t := range o.Database.Outbox {
		order := o.OrderOf(t)
		queries = append(queries, table.Query{
			Table: o.Table(t), Source: i, OrderColumn: order.Column, Inferred: order.Inferred, Large: LargeRows(o), Match: o.Matches[t.Table],
		})
	}
	return queries
}

// OpenTables takes a snapshot of the database, and then resolves the patterns of o, so that it has every table that the snapshot sees.
func (o *DB) OpenTables(ctx context.Context) (*table.Snapshot, error) {
	cfg, err := o.PG.Target(ctx)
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
// bridge, it ignores a table that is neither published nor written to. It also finds the Order of each table.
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
