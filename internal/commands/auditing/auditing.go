// Package auditing runs the audit of a database: for `walferry audit`, and for the bridge. Package audit has the method.
package auditing

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/audit"
	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/commands/resend"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/publish"
	"github.com/walferry/walferry/internal/source"
)

// Options say what is audited, and how.
type Options struct {
	DB database.DB

	Ages    audit.Span    // the rows to compare, if they all agree; otherwise the whole table is compared
	Repair  bool          // publish the periods that have unsent rows
	Timeout time.Duration // limits each wait for the bridge, the broker or another command
	Say     func(string)  // gets each line for the user that is not part of the result

	Progress func(stage string, done, total int64) // may be nil
}

func (o *Options) wait() source.Wait {
	return source.Wait{Command: "audit", Timeout: o.Timeout, Say: o.Say, Comparing: o.Progress}
}

// Run compares the outbox tables with their totals, and stores the result. It may return a result and an error. Its errors are *bridge.Error.
func Run(ctx context.Context, o Options) (*audit.Report, error) {
	report, failed, err := o.compare(ctx)
	if err == nil && o.Repair && report.Alarming() {
		var repaired *audit.Report
		repaired, err = o.repair(ctx)
		report = cmp.Or(repaired, report)
	}
	return report, bridge.Explain(o.DB.Database.Name, cmp.Or(err, failed))
}

// compare returns the result of a new audit. failed concerns only some tables.
func (o Options) compare(ctx context.Context) (report *audit.Report, failed, err error) {
	err = o.with(ctx, false, func(ctx context.Context, a *audit.Audit) error {
		// If only one process can publish, the bridge is stopped during a repair. That then goes by the latest audit.
		if o.Repair && o.DB.Broker.Traits().OneWriter && a.Report().Alarming() {
			report = a.Report()
			return nil
		}
		if err := a.Compare(ctx, o.Ages); err != nil {
			return err
		}
		report = a.Report()
		failed = failures(a)
		return a.Save(ctx)
	})
	return report, failed, err
}

// Outcome is the result of RunJob. It is zero if nothing was compared.
type Outcome struct {
	Report *audit.Report
	Next   audit.Next // zero unless the result was stored
}

// RunJob is Run for a running bridge, which reads slowly and gives way to commands. It ignores Ages and Repair.
func RunJob(ctx context.Context, o Options, job audit.Job) (out Outcome, _ error) {
	err := o.with(ctx, true, func(ctx context.Context, a *audit.Audit) error {
		next, err := a.Do(ctx, job)
		if err != nil {
			return err
		}
		out.Report = a.Report()
		if err := a.Save(ctx); err != nil {
			return err
		}
		out.Next = next
		return failures(a)
	})
	return out, bridge.Explain(o.DB.Database.Name, err)
}

func (o Options) with(ctx context.Context, background bool, do func(context.Context, *audit.Audit) error) error {
	return o.DB.PG.With(ctx, func(conn *pgx.Conn) error {
		if _, err := o.DB.Resolve(ctx, conn); err != nil {
			return err
		}
		options := database.AuditOptions(o.DB, conn, o.wait())
		options.Background = background
		options.NeedsIndex = background
		return audit.With(ctx, options, do)
	})
}

func failures(a *audit.Audit) (err error) {
	for _, r := range a.Results() {
		err = errors.Join(err, r.Failure())
	}
	return err
}

// repair publishes the unsent rows, or their whole periods if the totals do not tell which rows those are.
func (o *Options) repair(ctx context.Context) (*audit.Report, error) {
	s, err := resend.Open(ctx, resend.Options{DB: o.DB, Command: "audit", Timeout: o.Timeout, Say: o.Say, Progress: o.Progress})
	if err != nil {
		return nil, err
	}
	defer s.Close(ctx)
	plan, err := s.Plan(ctx, resend.InAlarm)
	if err != nil {
		return nil, err
	}
	for _, rows := range plan.Gone {
		o.Say(rows.Alarm())
	}
	o.Say(fmt.Sprintf("this may repeat events: it publishes the rows that may be missing from the periods with an alarm (%d), and %s", plan.Rows, publish.Late))
	if plan.MayRepeat() {
		o.Say(resend.PresentContent)
	}
	counts, err := s.Send(ctx, resend.InAlarm, plan)
	if err != nil {
		return nil, err
	}
	o.Say(fmt.Sprintf("rows published: %d", counts[delivery.Delivered]))
	for _, line := range counts.Lines() {
		o.Say(line)
	}
	report, err := s.Record(ctx)
	return report, cmp.Or(err, s.Skipped())
}
