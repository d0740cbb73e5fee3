// Package auditing runs the audit of a database: for `walferry audit`, and for the bridge. Package audit has the method.
package auditing

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/bridge"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/proof/audit"
	"github.com/walferry/walferry/internal/source"
)

// Options say what is audited, and how.
type Options struct {
	database.DB

	Ages       audit.Span    // the rows to compare, if they all agree; otherwise the whole table is compared
	Repair     bool          // publish the periods that have unsent rows
	Background bool          // see audit.Options
	Timeout    time.Duration // limits each wait for the bridge, the broker or another command
	Say        func(string)  // gets each line for the user that is not part of the result
}

func (o *Options) wait() source.Wait {
	return source.Wait{Command: "audit", Timeout: o.Timeout, Say: o.Say}
}

// Run compares the outbox tables with their totals, and stores the result. It may return a result and an error. Its errors are *bridge.Error.
func Run(ctx context.Context, o Options) (*audit.Report, error) {
	report, failed, err := o.compare(ctx)
	if err == nil && o.Repair && report.Alarming() {
		var repaired *audit.Report
		repaired, err = o.repair(ctx)
		report = cmp.Or(repaired, report)
	}
	return report, bridge.Explain(o.Database.Name, cmp.Or(err, failed))
}

// compare returns the result of a new audit. failed concerns only some tables.
func (o Options) compare(ctx context.Context) (report *audit.Report, failed, err error) {
	err = o.WithSQL(ctx, func(conn *pgx.Conn) error {
		if err := o.Resolve(ctx, conn); err != nil {
			return err
		}
		options := database.AuditOptions(o.DB, conn, o.wait())
		options.Background = o.Background
		options.NeedsIndex = o.Background
		return audit.With(ctx, options, func(ctx context.Context, a *audit.Audit) error {
			// If only one process can publish, the bridge is stopped during a repair. That then goes by the latest audit.
			if o.Repair && o.Broker.Traits().OneWriter && a.Report().Alarming() {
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
	})
	return report, failed, err
}

func failures(a *audit.Audit) (err error) {
	for _, r := range a.Results() {
		err = errors.Join(err, r.Failure())
	}
	return err
}
