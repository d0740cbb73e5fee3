package repair

import (
	"context"
	"errors"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/commands/recovery"
	"github.com/walferry/walferry/internal/commands/setup"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/plural"
	"github.com/walferry/walferry/internal/poll"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/table"
	"github.com/walferry/walferry/internal/wal"
)

// countsLater is said before a step that must precede the count.
const countsLater = "this step publishes no row: the repair counts the rows afterwards"

// forecast is what a restoration knows before it changes anything.
type forecast struct {
	// rows is how many rows the command itself publishes, at most. It is 0 if byBridge is true, or if the rows cannot
	// be counted.
	rows int64

	// twice is how many of these rows the slot also sends, at most.
	twice int64

	// exact is recovery.Forecast.Exact.
	exact bool

	// amount describes the rows that the command or the bridge publishes, such as "3 rows". It is "" if there are none.
	amount string

	// byBridge says that the command publishes nothing. The bridge finds the pending rows by itself afterwards.
	byBridge bool

	// unbounded says that every row is a candidate. The count may find that out even if source.Damage does not say so.
	unbounded bool

	// unrecorded are the tables of whose deliveries there is no record. It is set only if unbounded is true.
	unrecorded []config.Outbox

	// losses is about the events that no row stands for.
	losses recovery.Losses
}

// countForSlot counts the rows that the recovery would publish.
func (r *restorer) countForSlot(ctx context.Context) (f forecast, _ error) {
	d := r.damage
	if d.Continues && !d.Gap {
		return f, nil
	}
	found, err := recovery.Preview(ctx, r.Options, d)
	mustRestoreFirst := d.Unbounded || wal.IsMissing(d.Cause)
	failsDryRun := r.DryRun && !mustRestoreFirst
	switch {
	case err == nil:
		f = forecast{rows: found.Rows, twice: found.Twice, exact: found.Exact, amount: countIfAny("%d row{|s}", found.Rows)}
	case ctx.Err() != nil, failsDryRun, errors.Is(err, table.ErrGaveWay), errors.Is(err, hint.ErrTooFewSlots):
		return f, r.explain(err)
	default: // the restoration may remove the cause, such as a missing right. If not, the recovery fails with it
		if f, err = r.countAll(ctx, err); err != nil {
			return f, err
		}
		if d.HasSlot {
			f.twice = f.rows
		}
	}
	f.losses = found.Losses
	f.unbounded = d.Unbounded || found.Unbounded
	if f.unbounded {
		f.unrecorded = r.withoutStreak(ctx)
	}
	return f, nil
}

// withoutStreak returns the tables for which the streak proves nothing. It returns all tables if the streak cannot be
// read.
func (r *restorer) withoutStreak(ctx context.Context) []config.Outbox {
	db := r.DB
	all := slices.Concat(db.Database.Outbox, db.Database.Patterns)
	if !r.damage.Continues {
		return all
	}
	resolve := func(conn *pgx.Conn) error {
		_, err := db.ResolveAll(ctx, conn)
		return err
	}
	if err := db.PG.With(ctx, resolve); err != nil {
		return all
	}
	evidence, err := delivery.Open(ctx, db, nil)
	if err != nil {
		return all
	}
	defer evidence.Close()
	return slices.DeleteFunc(slices.Clone(db.Database.Outbox), func(t config.Outbox) bool { return evidence.HasRecordOf(t.Table) })
}

// countForPolling counts the rows that the bridge publishes afterwards.
func (r *restorer) countForPolling(ctx context.Context) (forecast, error) {
	var (
		pending  source.RowCount
		recorded []string
	)
	err := r.DB.PG.With(ctx, func(conn *pgx.Conn) (err error) {
		pending, recorded, err = poll.New(r.DB).Preview(ctx, conn)
		return err
	})
	f := forecast{byBridge: true, unbounded: r.damage.Unbounded}
	switch {
	case err != nil:
		all, err := r.countAll(ctx, err)
		if err != nil {
			return f, err
		}
		f.amount = all.amount
	case pending > 0:
		f.amount = plural.Sprintf("%s row{|s}", pending)
	}
	if f.unbounded {
		hasRecord := func(t config.Outbox) bool { return t.Progress.Marks() || slices.Contains(recorded, t.Table) }
		f.unrecorded = slices.DeleteFunc(slices.Clone(r.DB.Database.Outbox), hasRecord)
	}
	return f, nil
}

// countAll returns an upper limit. cause is why the rows cannot be counted exactly.
func (r *restorer) countAll(ctx context.Context, cause error) (forecast, error) {
	rows, err := setup.CountRows(ctx, r.DB)
	if errors.Is(err, table.ErrGaveWay) {
		return forecast{}, r.explain(err)
	}
	if err != nil {
		r.Say("the rows cannot be counted yet: " + err.Error())
		return forecast{amount: "an unknown number of rows"}, nil
	}
	if rows > 0 {
		r.Say("the rows cannot be counted exactly yet: " + cause.Error())
	}
	return forecast{rows: rows, amount: countIfAny("at most %d row{|s}", rows)}, nil
}
