package replay

import (
	"context"

	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/lib/plural"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/table"
)

// FromTable publishes the rows that the outbox tables still hold; deleted rows and logical messages cannot be replayed this way. The
// Kafka records have no position header, and the row order is reported through o.Say. It needs SELECT on the tables, but no slot.
// bounds.go says how o.Request applies. Its errors are *bridge.Error.
func FromTable(ctx context.Context, o Options) (report *Report, err error) {
	o.Rows = true
	err = table.Retry(func() (err error) { // all tables are locked before the first row is published
		report, err = start(ctx, o, func(ctx context.Context, r *run) error { return r.fromTable(ctx) })
		return err
	})
	return report, err
}

func (r *run) fromTable(ctx context.Context) error {
	if err := r.prepareRows(ctx); err != nil {
		return err
	}
	if r.pauses() { // before the snapshot, which must have each row that the bridge has published
		if err := r.pausing.begin(ctx, r.fail); err != nil {
			return err
		}
	}
	former, err := r.followFormerRows(ctx)
	if err != nil {
		return err
	}
	snapshot, resolved, err := r.DB.OpenTables(ctx)
	if err != nil {
		return err
	}
	defer snapshot.Close(ctx)
	defer r.closeOutput()
	if err := r.openOutput(ctx); err != nil {
		return err
	}
	_, published := r.DB.Tables()
	if err := snapshot.CheckStorage(ctx, published); err != nil {
		return err
	}
	if r.checking {
		r.report.planned = r.state()
		_, _, err := r.chooseRows(ctx, snapshot, resolved)
		return err
	}

	if err = r.readTables(ctx, snapshot, resolved, former); err == nil {
		snapshot.Close(ctx) // the wait for the broker needs no lock
		err = r.flush(ctx)
	}
	if err == nil {
		err = r.endPause(ctx)
	}
	if err == nil {
		err = r.skipped(resolved)
	}
	r.report.Complete = err == nil
	if err != nil {
		return err
	}
	return former.release(ctx)
}

// prepareRows is prepare for a replay from the tables. It reads the store only if the request needs that.
func (r *run) prepareRows(ctx context.Context) (err error) {
	var values state.Values
	if r.Pause {
		if values, err = r.DB.Store.Read(ctx); err != nil {
			return err
		}
	}
	if err := r.prepare(values); err != nil {
		return err
	}
	return r.dateEnd(ctx)
}

// skipped returns the error that reports the unfit matches, unless the replay is for another table.
func (r *run) skipped(resolved *database.Resolved) error {
	if r.Selection != nil && r.Selection.Table != "" {
		return r.DB.Matches[r.Selection.Table].Unfit
	}
	return resolved.Skipped()
}

// chooseRows returns the queries for the selected rows of the range, and their number. It says how the range is bounded.
func (r *run) chooseRows(ctx context.Context, snapshot *table.Snapshot, resolved *database.Resolved) (queries []table.Query, total int64, err error) {
	queries = resolved.FitQueries()
	if r.Lines == nil { // a row that polling holds back may be printed
		if queries, err = delivery.ClassifyToPublish(ctx, r.DB, r.evidence, queries); err != nil {
			return nil, 0, err
		}
	}
	if queries, err = r.Selection.narrow(ctx, snapshot, queries); err != nil {
		return nil, 0, err
	}
	start, err := r.startOfRows(ctx, snapshot, queries)
	if err != nil {
		return nil, 0, err
	}
	var counts rowCounts
	var lines []string
	for i := range queries {
		q := &queries[i]
		skips, err := snapshot.Skips(ctx, *q)
		if err != nil {
			return nil, 0, err
		}
		if skips {
			continue
		}
		if err := r.checkOrder(ctx, snapshot, *q); err != nil {
			return nil, 0, err
		}
		n, err := r.bound(ctx, snapshot, start, q, &counts)
		if err != nil {
			return nil, 0, err
		}
		total += n
		lines = append(lines, plural.Sprintf("replay %s: read %d row{|s} of %s.%s, %s. Deleted rows and logical messages are missing",
			r.report.ID, n, q.Table.Schema, q.Table.Name, snapshot.Order(*q)))
	}
	say := r.tell
	if r.Request == (Request{}) && !r.checking {
		say = r.Note
	}
	for _, line := range lines {
		say(line)
	}
	r.announceRows(start, counts)
	return queries, total, nil
}

func (r *run) readTables(ctx context.Context, snapshot *table.Snapshot, resolved *database.Resolved, former *formerRows) error {
	queries, total, err := r.chooseRows(ctx, snapshot, resolved)
	if err != nil {
		return err
	}
	r.announceOrder(ctx)
	if err := r.begin(ctx); err != nil {
		return err
	}

	var read int64
	return snapshot.ReadAll(ctx, queries, func(row *table.Row, broken *table.RowError) error {
		read++
		if r.Progress != nil {
			r.Progress(r.report.Events, float64(read)/float64(total))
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
