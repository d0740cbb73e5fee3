package repair

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/audit"
	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/commands/recovery"
	"github.com/walferry/walferry/internal/commands/resend"
	"github.com/walferry/walferry/internal/commands/setup"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/lib/plural"
	"github.com/walferry/walferry/internal/poll"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/table"
	"github.com/walferry/walferry/internal/wal"
)

// Choice is what a person wants for the present rows, if nothing tells which of them were delivered.
type Choice int

// The choices.
const (
	Undecided Choice = iota
	Backfill
	NoBackfill
)

// Restoration says how a deployment is restored, and who agrees to it.
type Restoration struct {
	recovery.Options
	// Timeout limits each step, except for counting and publishing rows.
	Timeout time.Duration
	// Unattended says that no person has agreed. A slot that cannot be read is then kept, because only that slot may
	// have some events.
	Unattended bool
	// SubscribersReady lets the restoration create tables that somebody else's publication contains.
	SubscribersReady bool
	// Choice comes from the command line. It is Undecided if no flag was given.
	Choice Choice
	// Choose is called if Choice is Undecided, and there are rows without a record of their delivery. why describes
	// these rows. Choose may return Undecided in a dry run.
	Choose func(why string) (Choice, error)
	// Agree is called before the first change. If it returns an error, nothing is changed.
	Agree func() error
	// Asks says that Agree asks a person.
	Asks bool
}

// Restore creates what a deployment lacks, as `walferry init` does, and closes its gap, as `walferry recover` does. It
// returns how many rows it has published, or would. If it is interrupted, it can be run again. Errors of Choose and
// Agree are returned as they are, and others are *bridge.Error.
func Restore(ctx context.Context, o Restoration, d *source.Damage) (rows int64, err error) {
	o.Say("walferry cannot start: " + d.Cause.Error())
	o.Announced = true
	r := &restorer{Restoration: o, damage: d}
	if err := r.limited(ctx, r.checkSubscribers); err != nil {
		return 0, err
	}
	if o.DB.Database.Polls() {
		return 0, r.restorePolling(ctx)
	}
	err = o.DB.PG.With(ctx, func(conn *pgx.Conn) error { return recovery.AwaitNoOtherLeader(ctx, o.Options, conn) })
	if err != nil {
		return 0, r.explain(err)
	}
	rows, err = r.restoreSlot(ctx)
	if errors.Is(err, recovery.ErrUnbounded) { // the count has missed this, so the user must be asked again
		d.Unbounded = true
		return r.restoreSlot(ctx)
	}
	return rows, err
}

// RestoreAccess corrects an error of Inspect for which wiring.LacksAccess holds. It needs an administrator.
func RestoreAccess(ctx context.Context, o Restoration, cause error) error {
	o.Say("walferry cannot start: " + cause.Error())
	o.Say(countsLater)
	if o.DryRun {
		return nil
	}
	if err := o.Agree(); err != nil {
		return err
	}
	r := &restorer{Restoration: o}
	if err := r.limited(ctx, r.checkSubscribers); err != nil {
		return err
	}
	return r.limited(ctx, func(ctx context.Context) error { return setup.Access(ctx, o.DB, o.Say) })
}

// restorer is one call of Restore or RestoreAccess.
type restorer struct {
	Restoration

	// damage is what Inspect has found. It is nil in RestoreAccess, because Inspect has failed then.
	damage *source.Damage
}

// explain returns a *bridge.Error, or nil. The steps are those of `walferry init`, but that command could not finish
// their work.
func (r *restorer) explain(err error) error {
	explained, ok := errors.AsType[*bridge.Error](bridge.Explain(r.DB.Database.Name, err))
	if !ok {
		return nil
	}
	if cause, ok := errors.AsType[hint.NeedsAdmin](err); ok {
		if advice, ok := cause.AdminHint("this command with `--admin-dsn postgres://ADMIN@HOST/`"); ok {
			explained.Hint = advice
		}
	}
	return explained
}

// limited runs a step within the timeout.
func (r *restorer) limited(ctx context.Context, step func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, r.Timeout)
	defer cancel()
	return r.explain(step(ctx))
}

func (r *restorer) checkSubscribers(ctx context.Context) error {
	if r.SubscribersReady {
		return nil
	}
	return setup.CheckSubscribersOfRepair(ctx, r.DB, r.Say)
}

// restoreSlot returns how many rows it has published, or would.
func (r *restorer) restoreSlot(ctx context.Context) (int64, error) {
	files := r.files(ctx)
	f, err := r.countForSlot(ctx)
	if err != nil {
		return 0, err
	}
	if r.damage.HasSlot && f.unbounded && !r.Unattended {
		r.Say("if the slot has changes from before its publication was created, it is replaced. Logical messages and deleted rows from then on are lost")
	}
	if r.damage.Gap || !r.damage.Continues {
		for _, line := range f.losses.Caveats(r.DB.Database) {
			r.Say(line)
		}
	}
	choice, err := r.ask(ctx, f)
	switch {
	case err != nil:
		return 0, err
	case r.DryRun && choice == NoBackfill:
		return 0, nil
	case r.DryRun:
		if wal.IsMissing(r.damage.Cause) {
			r.Say("the permissions are not checked while something is missing: the repair needs --admin-dsn if `walferry init` did")
		}
		return f.rows, nil
	}
	if choice != NoBackfill && r.files(ctx) != files {
		if err := r.countAgain(ctx, f); err != nil {
			return 0, err
		}
	}
	o := r.Options
	o.Found = func(found recovery.Forecast) {
		switch {
		case f.uncounted:
			r.announce(counted(found), choice)
		case found.Rows > f.rows:
			r.Say(plural.Sprintf("%d {row is|rows are} missing by now, including those that were written since the count", found.Rows))
		}
	}
	o.Bounded = !f.unbounded // the user has not agreed to a recovery of all rows unless the forecast said so
	report, err := r.recoverSlot(ctx, o, choice)
	if report == nil {
		return 0, err
	}
	return report.Sent, err
}

// recoverSlot makes the changes. The report is nil if there was no gap.
func (r *restorer) recoverSlot(ctx context.Context, o recovery.Options, choice Choice) (*recovery.Report, error) {
	d := r.damage
	if err := r.limited(ctx, func(ctx context.Context) error { return setup.Objects(ctx, r.DB, r.Say) }); err != nil {
		return nil, err
	}
	err := r.limited(ctx, func(ctx context.Context) (err error) {
		if r.Unattended {
			return r.checkSlotIsReadable(ctx)
		}
		o.From, err = recovery.DropUnreadableSlot(ctx, o)
		return err
	})
	if err != nil {
		return nil, err
	}
	var report *recovery.Report
	switch {
	case !d.Continues, choice == NoBackfill:
		report, err = recovery.Restart(ctx, o, choice == NoBackfill)
	case d.Gap:
		report, err = recovery.Run(ctx, o)
	}
	if err == nil && o.From != "" {
		err = r.explain(recovery.ForgetGap(ctx, o, o.From))
	}
	if err != nil {
		return nil, err
	}
	return report, r.limited(ctx, func(ctx context.Context) error { return setup.Finish(ctx, r.DB, r.Say) })
}

func (r *restorer) checkSlotIsReadable(ctx context.Context) error {
	err := wal.CheckSlotAge(ctx, r.DB, true)
	if errors.Is(err, wal.ErrUnchecked) { // the recovery reports why the slot cannot be checked
		return nil
	}
	return err
}

// restorePolling creates what polling lacks, and accepts its gap. It publishes no row.
func (r *restorer) restorePolling(ctx context.Context) error {
	if poll.IsOldPrimary(r.damage.Cause) {
		r.Say("warning: " + hint.LeaveOldPrimary + "continue with this repair")
	}
	if match.When((*poll.GapError).Restored)(r.damage.Cause) {
		r.Say(recovery.IfRestored)
	}
	f, err := r.countForPolling(ctx)
	if err != nil {
		return err
	}
	choice, err := r.ask(ctx, f)
	if err != nil || r.DryRun {
		return err
	}
	db := r.DB
	db.AcceptGap = true
	return r.limited(ctx, func(ctx context.Context) error {
		skips := choice == NoBackfill
		if skips {
			err := db.PG.With(ctx, func(conn *pgx.Conn) error { return poll.New(db).ForgetReplaced(ctx, conn) })
			if err != nil && !errors.Is(err, poll.ErrNotSetUp) {
				return fmt.Errorf("forget the progress of the former tables: %w", err)
			}
		}
		if err := setup.Poll(ctx, db, skips, r.Say); err != nil {
			return err
		}
		setup.Register(ctx, db, false, r.Say)
		return nil
	})
}

// Summary says what a call of Restore has done, and what comes next. d is nil after RestoreAccess alone.
func Summary(ctx context.Context, db database.DB, d *source.Damage, rows int64, dryRun bool) string {
	if dryRun {
		return cmp.Or(countIfAny("would publish %d row{|s}; ", rows), "would restore that; ") + "nothing was changed"
	}
	next := "start `walferry run`, or reload it if it still runs"
	if db.PeekPause(ctx) != nil {
		next += ". The database is paused, so also run `walferry resume`"
	}
	values, _ := database.ReadValues(ctx, db) // if this fails, the bridge still reports the alarm
	switch {
	case d != nil && match.When((*poll.GapError).Doubts)(d.Cause):
		next += ". The older rows are in doubt, so then run `walferry repair` again"
	case d != nil && len(d.Unpublished) > 0:
		next += ". An added table has older rows, so then run `walferry repair` again"
	case audit.StoredReport(values, db.CheckpointKey()).Alarming():
		next += ". The audit has also found unsent rows, so then run `walferry repair` again"
	}
	return countIfAny("published %d row{|s}; ", rows) + next
}

func countIfAny(format string, n int64) string {
	if n == 0 {
		return ""
	}
	return plural.Sprintf(format, n)
}

// ask says what will be published, and gets the choice, if one is needed, and the agreement. It precedes all changes,
// so that a refusal leaves the same damage.
func (r *restorer) ask(ctx context.Context, f forecast) (Choice, error) {
	choice, err := r.choose(ctx, f)
	if err != nil {
		return choice, err
	}
	if !f.uncounted {
		r.announce(f, choice)
	}
	if r.DryRun {
		return choice, nil
	}
	return choice, r.Agree()
}

// announce says what will be published.
func (r *restorer) announce(f forecast, choice Choice) {
	unpublished := r.damage.Unpublished
	if len(unpublished) > 0 {
		r.Say("the slot does not send the present rows of " + finding.Some(unpublished) + ": a second repair publishes those that are missing, once walferry runs")
	}
	switch {
	case f.amount == "" && len(unpublished) > 0:
	case f.amount == "":
		r.Say("no row will be published")
	case choice == NoBackfill && f.byBridge:
		r.Say("of " + f.amount + " to publish, --no-backfill leaves out those of the tables that have neither marks nor progress")
	case choice == NoBackfill:
		r.Say("--no-backfill gives up " + f.amount + " that may be missing: no row will be published")
	case f.byBridge:
		r.Say(f.amount + " will be published by `walferry run` afterwards")
		r.Say(resend.PresentContent)
	case f.exact && f.twice == 0:
		r.Say(f.amount + " will be published")
		r.Say(recovery.RareDuplicates)
	default:
		r.Say(f.amount + " will be published")
		if f.twice > 0 {
			r.Say(plural.Sprintf("the slot also sends the events that it still has, so up to %d of these rows may arrive twice", f.twice))
		}
		r.Say(recovery.Duplicates)
		r.Say(resend.PresentContent)
	}
}

// choose asks only if a table without a record has rows, and some would be published. A choice that was given in
// advance also counts for tables with a record.
func (r *restorer) choose(ctx context.Context, f forecast) (Choice, error) {
	if !f.unbounded || f.uncounted {
		return Undecided, nil
	}
	unrecorded, err := setup.WithRows(ctx, r.DB, f.unrecorded)
	mayLackRows := f.amount != "" && !f.byBridge // polling needs no repair for a table that has a record
	hasNothingToChoose := f.amount == "" && !r.Unattended
	switch {
	case err != nil:
		return Undecided, r.explain(err)
	case len(unrecorded) == 0 && !mayLackRows:
		return Undecided, nil
	case r.Choice != Undecided:
		return r.Choice, nil
	case hasNothingToChoose:
		return Undecided, nil
	case len(unrecorded) > 0:
		why := strings.Join(unrecorded, "; ") + ", and walferry has no record of which of them were delivered: " +
			cmp.Or(f.amount, "no row") + " would be published"
		if r.damage.OtherCluster {
			why = "the state is from another cluster: " + hint.Move + ". Otherwise a repair needs a choice: " + why
		}
		return r.Choose(why)
	case r.Unattended:
		return Undecided, errNeedsPerson
	}
	return Undecided, nil
}

// errNeedsPerson ends an unattended restoration that would publish rows.
var errNeedsPerson = errors.New("a person must agree to the repair")

const countedAgain = "an outbox table was changed during the question, so the rows were counted again"

// errExceeds ends a repair whose second count is higher than the one that a person has agreed to.
var errExceeds = hint.Errorf("run `walferry repair` again", "nothing was published, because the repair would now do more than you have agreed to")

func exceeds(plan, agreed resend.Plan) bool {
	return plan.Rows > agreed.Rows || plan.Repeats > agreed.Repeats || len(plan.Gone) > len(agreed.Gone)
}

// filesTimeout limits the wait for a locked table in files.
const filesTimeout = 10 * time.Second

// files returns table.Files of the outbox tables. It returns "" if nobody is asked, or if they cannot be read yet.
func (r *restorer) files(ctx context.Context) (files string) {
	if !r.Asks || r.DryRun {
		return ""
	}
	ctx, cancel := context.WithTimeout(ctx, filesTimeout)
	defer cancel()
	db := r.DB
	_ = db.PG.With(ctx, func(conn *pgx.Conn) error { // the count reports the cause
		resolved, err := db.ResolveAll(ctx, conn)
		if err == nil {
			files, err = table.Files(ctx, conn, resolved.Queries())
		}
		return err
	})
	return files
}

// countAgain fails if more rows would be published than agreed. A rewrite makes all rows of a table look new.
func (r *restorer) countAgain(ctx context.Context, agreed forecast) error {
	f, err := r.countForSlot(ctx)
	if err != nil {
		return err
	}
	r.Say(countedAgain + ": " + cmp.Or(f.amount, "no row"))
	if f.rows > agreed.rows {
		return r.explain(errExceeds)
	}
	return nil
}

// countsLater is said before a step that must precede the count.
const countsLater = "this step publishes no row: the repair counts the rows afterwards"

// forecast is what a restoration knows before it changes anything.
type forecast struct {
	// rows is how many rows the command itself publishes, at most. It is 0 if byBridge is true, or if the rows cannot
	// be counted.
	rows int64

	// uncounted says that no decision depends on the count, so the recovery's own comparison makes it.
	uncounted bool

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

// counted returns the part of a forecast that a comparison gives.
func counted(found recovery.Forecast) forecast {
	return forecast{
		rows:      found.Rows,
		uncounted: found.Uncounted,
		twice:     found.Twice,
		exact:     found.Exact,
		amount:    countIfAny("%d row{|s}", found.Rows),
	}
}

// countForSlot counts the rows that the recovery would publish, if a decision depends on that.
func (r *restorer) countForSlot(ctx context.Context) (forecast, error) {
	if r.damage.Continues && !r.damage.Gap {
		return forecast{}, nil
	}
	isAgreed := !r.Asks && !r.DryRun && !r.Unattended
	if isAgreed {
		f, err := r.preview(ctx, recovery.PreviewUncounted)
		givesUpRows := f.unbounded && r.Choice == NoBackfill
		mayNeedChoice := len(f.unrecorded) > 0 && r.Choice == Undecided
		needsCount := f.uncounted && (givesUpRows || mayNeedChoice)
		if err != nil || !needsCount {
			return f, err
		}
	}
	return r.preview(ctx, recovery.Preview)
}

// previewer is recovery.Preview or recovery.PreviewUncounted.
type previewer func(context.Context, recovery.Options, *source.Damage) (recovery.Forecast, error)

// preview returns the forecast for a slot. If look fails, that may be only an upper limit.
func (r *restorer) preview(ctx context.Context, look previewer) (f forecast, _ error) {
	d := r.damage
	found, err := look(ctx, r.Options, d)
	mustRestoreFirst := d.Unbounded || wal.IsMissing(d.Cause)
	failsDryRun := r.DryRun && !mustRestoreFirst
	switch {
	case err == nil:
		f = counted(found)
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
