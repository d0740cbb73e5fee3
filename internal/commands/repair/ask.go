package repair

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/commands/recovery"
	"github.com/walferry/walferry/internal/commands/resend"
	"github.com/walferry/walferry/internal/commands/setup"
	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/plural"
	"github.com/walferry/walferry/internal/table"
)

// ask says what will be published, and gets the choice, if one is needed, and the agreement. It precedes all changes,
// so that a refusal leaves the same damage.
func (r *restorer) ask(ctx context.Context, f forecast) (Choice, error) {
	choice, err := r.choose(ctx, f)
	if err != nil {
		return choice, err
	}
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
	if r.DryRun {
		return choice, nil
	}
	return choice, r.Agree()
}

// choose asks only if a table without a record has rows, and some would be published. A choice that was given in
// advance also counts for tables with a record.
func (r *restorer) choose(ctx context.Context, f forecast) (Choice, error) {
	if !f.unbounded {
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
		return r.Choose(strings.Join(unrecorded, "; ") + ", and walferry has no record of which of them were delivered: " +
			cmp.Or(f.amount, "no row") + " would be published")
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
