package replay

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/table"
)

// FromTable publishes the rows that the outbox tables still hold; deleted rows and logical messages cannot be replayed this way. The
// Kafka records have no position header, and the row order is reported through o.Say. It needs SELECT on the tables, but no slot.
// chooseRows says how o.Request applies. Its errors are *bridge.Error.
func FromTable(ctx context.Context, o Options) (*Report, error) {
	return start(ctx, o, func(ctx context.Context, r *run) error { return r.fromTable(ctx) })
}

func (r *run) fromTable(ctx context.Context) error {
	if err := r.prepare(); err != nil {
		return err
	}
	if err := r.WithSQL(ctx, func(conn *pgx.Conn) error { return r.Resolve(ctx, conn) }); err != nil {
		return err
	}
	cfg, err := r.ConnConfig()
	if err != nil {
		return err
	}
	snapshot, err := table.Open(ctx, cfg, "")
	if err != nil {
		return err
	}
	defer snapshot.Close(ctx)
	rows, err := r.chooseRows(ctx, snapshot)
	if err != nil {
		return err
	}
	if r.out, err = r.output(ctx); err != nil {
		return err
	}
	defer r.out.Close()
	tables, published := r.Tables()
	if err := snapshot.CheckStorage(ctx, published); err != nil {
		return err
	}
	for i, t := range tables {
		if err := r.readTable(ctx, snapshot, rows, table.Query{Since: rows.since, Table: t, Source: i, OrderColumn: r.Database.Outbox[i].OrderColumn}); err != nil {
			return err
		}
	}
	err = r.out.Flush(ctx)
	r.report.Complete = err == nil
	return err
}

func (r *run) readTable(ctx context.Context, snapshot *table.Snapshot, rows rowRange, q table.Query) error {
	total, err := snapshot.Count(ctx, q)
	if err != nil {
		return err
	}
	r.Say(fmt.Sprintf("replay %s: %d rows of %s.%s, %s. Deleted rows and logical messages are missing", r.report.ID, total, q.Table.Schema, q.Table.Name, snapshot.Order(q)))
	q.Broken = func(*table.RowError) error { // skip an invalid row: the bridge has also skipped it, or halts at it
		r.report.Unpublished++
		return nil
	}
	read := int64(0)
	return snapshot.Read(ctx, q, func(row *table.Row) error {
		read++
		if r.Progress != nil {
			r.Progress(r.report.Events, float64(read)/float64(total))
		}
		if !rows.has(row) {
			return nil
		}
		return r.publish(ctx, &row.Event, time.Now(), row.Done(q.Table, r.fail))
	})
}
