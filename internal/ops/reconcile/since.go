package reconcile

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/ops"
	"github.com/walferry/walferry/internal/proof/audit"
	"github.com/walferry/walferry/internal/proof/table"
)

// With Options.Since, only a part of the rows and of the records is read. That can show that a row has a record, but
// not that it has none. And a settlement speaks for all rows of a snapshot. So such a comparison calls no row missing,
// and stores nothing: it leaves both to a whole comparison.

// errNeedsWhole ends a comparison with Options.Since that has found no record for a row.
var errNeedsWhole = errors.New("a row has no record in the range")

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
	r.records = r.records.Add(-ops.ClockSkew)
	if o.OwnTimes() || r.records.Unix() <= 0 { // a column may give a record any time, and Kafka has none before 1970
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
func (o *Options) readDating(ctx context.Context, snapshot *table.Snapshot, q table.Query) (ops.Dating, error) {
	rows, err := snapshot.CountUpTo(ctx, q, 1)
	if err != nil {
		return ops.Dating{}, err
	}
	dating, err := ops.ReadDating(ctx, snapshot, o.Database.Outbox[q.Source], q)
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
		if !t.compacted { // otherwise delivery.LastValues has read the whole topic
			withoutRecord += t.counts.Recorded
		}
		if w.sharesIDs { // the record may be that of an older row of another table
			withoutRecord += t.counts.Different
		}
		if withoutRecord > 0 {
			return true
		}
	}
	return w.account.contradicted
}

// runWhole is Run after errNeedsWhole.
func runWhole(ctx context.Context, o Options) (*Result, error) {
	why := fmt.Sprintf("a row since %s, or one without an age, has no record from that time", o.Since.UTC().Format(time.RFC3339))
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
