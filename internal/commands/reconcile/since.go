package reconcile

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/audit"
	"github.com/walferry/walferry/internal/commands"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/table"
)

// With Options.Since, only a part of the rows and of the records is read. That can show that a row has a record, but
// not that it has none. And a settlement speaks for all rows of a snapshot. So such a comparison calls no row missing,
// and stores nothing: it leaves both to a whole comparison.

// needsWholeError ends a comparison with Options.Since, and says why all rows must be compared.
type needsWholeError struct{ why string }

func (e *needsWholeError) Error() string { return e.why }

// checkNoRecordedLoss returns a needsWholeError if rows may be missing by what is recorded. They may be of any age, so
// the result for a range would hide them.
func (o *Options) checkNoRecordedLoss(known *recorded) error {
	report := audit.StoredReport(known.values, o.DB.CheckpointKey())
	switch {
	case o.Since.IsZero():
		return nil
	case known.evidence.WhyLost() != "":
		return &needsWholeError{known.evidence.WhyLost()}
	case report.Alarming():
		return &needsWholeError{"the audit has an alarm"}
	case len(source.OpenGaps(known.values, o.DB.CheckpointKey())) > 0:
		return &needsWholeError{"an accepted gap is open"}
	case known.evidence.OwesRows(), known.evidence.WasInterrupted() && !report.VerifiesAll():
		return &needsWholeError{"earlier rows may be missing, and have been neither repaired nor settled"}
	}
	return nil
}

// timeRange says which rows and records are compared. The zero timeRange has all of them.
type timeRange struct {
	// rows is the lowest age of a row, and records the time from which topics are read.
	rows, records time.Time
}

func (r timeRange) ages() audit.Span {
	if r.rows.IsZero() {
		return audit.Always()
	}
	return audit.Since(r.rows)
}

// selectSince narrows the queries to the rows that may have been written since Options.Since.
func (o *Options) selectSince(ctx context.Context, snapshot *table.Snapshot, queries []table.Query) (timeRange, error) {
	if o.Since.IsZero() {
		return timeRange{}, nil
	}
	r := timeRange{rows: o.Since, records: o.Since}
	for i, q := range queries {
		if skips, err := snapshot.Skips(ctx, q); err != nil {
			return r, err
		} else if skips {
			continue
		}
		dating, err := o.readDating(ctx, snapshot, q)
		if err != nil {
			return r, err
		}
		age := dating.LowestAge(o.Since)
		queries[i] = q.And(dating.NotBefore(age))
		written := age
		if dating.LacksZone() {
			written = age.Add(-audit.MaxAheadOfUTC)
		}
		r.rows = earlier(r.rows, age)
		r.records = earlier(r.records, written)
	}
	r.records = r.records.Add(-commands.ClockSkew)
	if o.DB.OwnTimes() || r.records.Unix() <= 0 { // a column may give a record any time, and Kafka has none before 1970
		r.records = time.Time{}
	}
	// Statistics may be missing, and Postgres overrates the cost of the index once new rows reuse the space of old ones.
	return r, snapshot.With(func(conn *pgx.Conn) error {
		_, err := conn.Exec(ctx, "set local enable_seqscan = off")
		return err
	})
}

func earlier(a, b time.Time) time.Time {
	if b.Before(a) {
		return b
	}
	return a
}

// readDating fails for a table that has no column for an age, or only rows without one.
func (o *Options) readDating(ctx context.Context, snapshot *table.Snapshot, q table.Query) (commands.Dating, error) {
	rows, err := snapshot.CountUpTo(ctx, q, 1)
	if err != nil {
		return commands.Dating{}, err
	}
	dating, err := commands.ReadDating(ctx, snapshot, o.DB.Database.Outbox[q.Source], q)
	if err != nil {
		return dating, err
	}
	dated, err := snapshot.CountUpTo(ctx, q.And(dating.Dated()), 1)
	if err != nil {
		return dating, err
	}
	if !dating.HasAge() || dated < rows {
		return dating, hint.Errorf("leave out --since, or set outbox.time_column to a column with the time of each row",
			"the rows of table %s.%s have no age, which --since needs: neither UUIDv7 ids nor times in a time_column", q.Table.Schema, q.Table.Name)
	}
	return dating, nil
}

// mayHaveMissingRows reports whether a whole comparison might call one of the compared rows missing. That needs more
// than Counts.Missing, because it takes older rows to prove that a record cannot have expired.
func (w *run) mayHaveMissingRows() bool {
	for _, t := range w.comparison.topics {
		withoutRecord := t.counts.Missing + t.counts.Unknown
		if !t.compacted { // otherwise compaction.LastValues has read the whole topic
			withoutRecord += t.counts.Recorded
		}
		if len(w.queries) > 1 { // the record may be that of an older row of another table
			withoutRecord += t.counts.Different
		}
		if withoutRecord > 0 {
			return true
		}
	}
	return w.account.contradicted
}

// runWhole is Run after a needsWholeError.
func runWhole(ctx context.Context, o Options, why string) (*Result, error) {
	if o.Say != nil {
		o.Say(why + ": comparing all rows")
	}
	o.Since = time.Time{}
	result, err := Run(ctx, o)
	if result != nil {
		result.Hints = append(result.Hints, "all rows were compared, because "+why)
	}
	return result, err
}
