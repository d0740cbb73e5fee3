package repair

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/commands"
	"github.com/walferry/walferry/internal/commands/reconcile"
	"github.com/walferry/walferry/internal/commands/resend"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/lib/plural"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/table"
	"github.com/walferry/walferry/internal/wal"
)

// Options say what is repaired, and who agrees to it.
type Options struct {
	resend.Options
	DryRun bool
	// Agree is called after the plan was shown, unless the plan is empty. If it returns an error, nothing is published.
	Agree func() error
	// Asks says that Agree asks a person. It is then called only once, and no more is published than that plan had.
	Asks bool
}

// Result is what a repair has planned and done.
type Result struct {
	Database string `json:"database"` // the name of the database in the configuration
	DryRun   bool   `json:"dry_run"`  // nothing was published
	resend.Plan
	Restored  string `json:"restored,omitempty"` // why walferry could not start, if the repair has corrected that, or would
	Published int64  `json:"published"`          // rows that the broker has acknowledged
	Remaining int64  `json:"remaining"`          // at least so many rows are still unsent or in doubt, apart from open dead letters

	NotChecked bool `json:"not_checked,omitempty"` // its rows were not counted, because another database had to be restored first
}

// memory is how many bytes the comparison with the broker sorts in memory. The command may run beside a bridge, within
// its limit.
const memory = 64 << 20

var errDryRun = errors.New("this is a dry run")

// Run repairs one database. If it is interrupted, it can be run again. An error of Options.Agree is returned as it is,
// and others are *bridge.Error.
func Run(ctx context.Context, o Options) (*Result, error) {
	o.Command = "repair"
	o.DespiteGaps = true
	r := &repair{Options: o, result: Result{Database: o.DB.Database.Name, DryRun: o.DryRun}}
	gaps, err := readGaps(ctx, o.DB)
	if err != nil {
		return nil, bridge.Explain(o.DB.Database.Name, err)
	}
	for _, gap := range gaps {
		for _, line := range gap.description {
			o.Say(line)
		}
	}
	if len(o.DB.Database.Outbox)+len(o.DB.Database.Patterns) == 0 {
		o.Say("no outbox table is configured, so there is nothing to repair")
		return &r.result, r.closeGaps(ctx, gaps)
	}
	if err := o.awaitNewTables(ctx); err != nil {
		return nil, bridge.Explain(o.DB.Database.Name, err)
	}
	if _, readable := o.DB.Broker.(broker.Readable); readable {
		err = r.readBack(ctx)
	} else {
		err = bridge.Explain(o.DB.Database.Name, table.Retry(func() error { return r.sendDoubted(ctx) }))
	}
	switch {
	case errors.Is(r.refused, errDryRun):
		if err := bridge.Explain(o.DB.Database.Name, r.checkWrites(ctx)); err != nil {
			if ctx.Err() != nil {
				return nil, err
			}
			o.Say("warning: a real repair may fail: " + err.Error()) // the plan is right, also with read-only credentials
		}
		return &r.result, bridge.Explain(o.DB.Database.Name, r.skipped)
	case r.refused != nil:
		return &r.result, r.refused
	case err != nil:
		return nil, err
	}
	if r.result.Rows > 0 {
		o.Say(plural.Sprintf("published %d row{|s}", r.result.Published))
	}
	report, err := database.ReadAudit(ctx, o.DB)
	if err != nil {
		return &r.result, bridge.Explain(o.DB.Database.Name, err)
	}
	if report.Alarming() {
		o.Say("the audit still has an alarm: " + report.Unsent[0].Alarm())
		r.result.Remaining = max(r.result.Remaining, report.UnsentRows)
	}
	if r.skipped != nil { // the gaps may have rows of those tables
		return &r.result, bridge.Explain(o.DB.Database.Name, r.skipped)
	}
	return &r.result, r.closeGaps(ctx, gaps)
}

// awaitNewTables lets the bridge find the tables that match a pattern before the repair takes its snapshot. The streak of
// such a table begins only then, so the transactions since an earlier snapshot would remain in doubt.
func (o Options) awaitNewTables(ctx context.Context) error {
	if len(o.DB.Database.Patterns) == 0 {
		return nil
	}
	return o.DB.PG.With(ctx, func(conn *pgx.Conn) error {
		if _, err := o.DB.Resolve(ctx, conn); err != nil {
			return err
		}
		return wal.New(o.DB, o.DB.Database.Slot).AwaitMatches(ctx, conn, source.Wait{Timeout: o.Timeout})
	})
}

// repair is one call of Run.
type repair struct {
	Options

	// result gets its plan from approve, and its counts once the rows are published.
	result Result

	// refused is errDryRun or the error of Options.Agree, or nil if approve has not refused the plan. It is kept here
	// because Run returns it unchanged, and the callers of approve wrap their errors.
	refused error

	// agreed is the plan that a person has agreed to, or nil. A migration during the question leads to a second plan.
	agreed *resend.Plan

	// compared is the result of the comparison with the broker, or nil.
	compared *reconcile.Result

	// skipped reports the unfit matches, or is nil.
	skipped error
}

// checkWrites fails if Kafka would refuse the planned rows, or the store the result. It says what it does not check.
func (r *repair) checkWrites(ctx context.Context) error {
	if r.compared == nil || !r.DB.Sink.IsKafka() {
		r.Say("not checked: the permissions to publish, and to store the result")
		return nil
	}
	if r.result.Rows > r.compared.Total.Missing {
		r.Say("not checked: the permission to write dead letters")
	}
	writes := commands.Writes{Notes: true}
	for i := range r.compared.Topics {
		if t := &r.compared.Topics[i]; t.Missing > 0 {
			writes.To(t.Topic)
		}
	}
	return writes.Check(ctx, r.DB, r.Say)
}

// approve says what the repair is about to do, and returns an error unless it may.
func (r *repair) approve(plan resend.Plan) error {
	r.result.Plan = plan
	if r.agreed != nil {
		r.Say(countedAgain)
	}
	for _, line := range plan.Lines() {
		r.Say(line)
	}
	switch {
	case r.DryRun:
		r.refused = errDryRun
	case plan.Empty():
	case r.agreed == nil:
		r.refused = r.Agree()
		if r.Asks {
			r.agreed = &plan
		}
	case exceeds(plan, *r.agreed):
		r.refused = bridge.Explain(r.DB.Database.Name, errExceeds)
	}
	return r.refused
}

// readBack repairs a broker that can be read back. It publishes no row whose record is found.
func (r *repair) readBack(ctx context.Context) error {
	found, err := reconcile.Run(ctx, reconcile.Options{
		DB:       r.DB,
		Repair:   true,
		Approve:  r.approve,
		Memory:   memory,
		Timeout:  r.Timeout,
		Say:      r.Say,
		Progress: r.Progress,
	})
	r.compared = found
	r.skipped = reconcile.Skipped(found)
	counted := errors.Is(r.refused, errDryRun) && found != nil
	if err != nil && !counted && !errors.Is(err, database.ErrSkipped) {
		return err
	}
	c := found.Total
	r.result.Published = c.Repaired
	if r.DryRun {
		c.Blocked -= r.result.Rows - c.Missing // these would become dead letters
		r.result.Remaining = found.StaysInAlarm
	}
	// An unresolved row either has no record, and is counted as unknown, or has a record with other content.
	differing := max(found.Unresolved-c.Unknown, 0)
	r.result.Remaining = max(r.result.Remaining, c.Unknown+c.Blocked+differing)
	say := func(n int64, text string) {
		if n > 0 {
			r.Say(plural.Sprintf("%d row{|s} "+text, n))
		}
	}
	say(c.DeadLetters+c.Parked, "{is an open dead letter|are open dead letters}: `walferry dlq list` says why, and `walferry dlq retry` publishes {it|them}")
	say(c.Blocked, "cannot be published: correct the configuration, or set on_poison to dead_letter, and run this again. `walferry reconcile` names the first")
	say(differing, "{is|are} not known to be delivered, because the broker has other content under {its id|their ids}. "+
		"`walferry reconcile --report` names {it|them} for a replay. If {it was|they were} only updated: `walferry settle --assume-delivered`")
	say(c.Unknown, "cannot be published safely, for example because a compacted topic may have a newer value. "+
		"If consumers do not need {it|them}: `walferry settle --assume-delivered`")
	if r.DryRun {
		say(found.StaysInAlarm, "would stay in the audit's alarm: `walferry audit` names the period")
	}
	return nil
}

// sendDoubted repairs a broker that cannot be read back. It publishes every row that may be missing.
func (r *repair) sendDoubted(ctx context.Context) error {
	s, err := resend.Open(ctx, r.Options.Options)
	if err != nil {
		return err
	}
	defer s.Close(ctx)
	r.skipped = s.Skipped()
	plan, err := s.Plan(ctx, resend.All)
	if err != nil {
		return err
	}
	if err := s.CheckFree(plan); err != nil {
		return err
	}
	if err := s.Unlocked(ctx, func() error { return r.approve(plan) }); err != nil {
		return err
	}
	counts, err := s.Send(ctx, resend.All, plan)
	if err != nil {
		return err
	}
	r.result.Published = counts[delivery.Delivered]
	for _, line := range counts.Lines() {
		r.Say(line)
	}
	_, err = s.Record(ctx)
	return err
}

// closeGaps closes the gaps whose rows are all accounted for. Call it after the result of the repair is recorded.
func (r *repair) closeGaps(ctx context.Context, gaps []acceptedGap) error {
	if r.DryRun {
		return nil
	}
	for _, gap := range gaps {
		if why := gap.obstacle(r.result.Remaining > 0); why != nil {
			r.Say(why.Reason + ": " + why.Hint)
		} else if err := gap.close(ctx, r.Options.Options); err != nil {
			return bridge.Explain(r.DB.Database.Name, err)
		}
	}
	return nil
}
