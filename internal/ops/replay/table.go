package replay

import (
	"context"

	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/lib/plural"
	"github.com/walferry/walferry/internal/proof/table"
)

// FromTable publishes the rows that the outbox tables still hold; deleted rows and logical messages cannot be replayed this way. The
// Kafka records have no position header, and the row order is reported through o.Say. It needs SELECT on the tables, but no slot.
// chooseRows says how o.Request applies. Its errors are *bridge.Error.
func FromTable(ctx context.Context, o Options) (report *Report, err error) {
	err = table.Retry(func() (err error) { // all tables are locked before the first row is published
		report, err = start(ctx, o, func(ctx context.Context, r *run) error { return r.fromTable(ctx) })
		return err
	})
	return report, err
}

func (r *run) fromTable(ctx context.Context) error {
	if err := r.prepare(); err != nil {
		return err
	}
	former, err := r.followFormerRows(ctx)
	if err != nil {
		return err
	}
	snapshot, err := r.OpenTables(ctx)
	if err != nil {
		return err
	}
	defer snapshot.Close(ctx)
	rows, err := r.chooseRows(ctx, snapshot)
	if err != nil {
		return err
	}
	defer r.closeOutput()
	if err := r.openOutput(ctx); err != nil {
		return err
	}
	_, published := r.Tables()
	if err := snapshot.CheckStorage(ctx, published); err != nil {
		return err
	}
	if err = r.readTables(ctx, snapshot, rows, former); err == nil {
		err = r.flush(ctx)
	}
	r.report.Complete = err == nil
	if err != nil {
		return err
	}
	return former.release(ctx)
}

func (r *run) readTables(ctx context.Context, snapshot *table.Snapshot, rows rowRange, former *formerRows) error {
	queries, err := r.Selection.narrow(ctx, snapshot, r.book.Classify(r.Queries()))
	if err != nil {
		return err
	}
	var total, read int64
	for i := range queries {
		q := &queries[i]
		q.Since = rows.since
		n, err := snapshot.Count(ctx, *q)
		if err != nil {
			return err
		}
		total += n
		r.Note(plural.Sprintf("replay %s: read %d row{|s} of %s.%s, %s. Deleted rows and logical messages are missing",
			r.report.ID, n, q.Table.Schema, q.Table.Name, snapshot.Order(*q)))
	}
	return snapshot.ReadAll(ctx, queries, func(row *table.Row, broken *table.RowError) error {
		if read++; r.Progress != nil {
			r.Progress(r.report.Events, float64(read)/float64(total))
		}
		if !rows.has(row) && !row.Unsent {
			return nil
		}
		if selected, err := r.selectsRow(row); !selected {
			former.see(row, delivery.Unknown)
			return err
		}
		s, err := r.out.Row(ctx, row, broken)
		if err == nil {
			r.count(&row.Event, s)
			former.see(row, s)
		}
		return err
	})
}
