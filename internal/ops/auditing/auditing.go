// Package auditing runs the audit of a database: for `walferry audit`, and for the bridge. Package audit has the method.
package auditing

import (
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
func Run(ctx context.Context, o Options) (report *audit.Report, err error) {
	err = o.WithSQL(ctx, func(conn *pgx.Conn) error {
		if err := o.Resolve(ctx, conn); err != nil {
			return err
		}
		options := database.AuditOptions(o.DB, conn, o.wait())
		options.Background, options.NeedsIndex = o.Background, o.Background
		return audit.With(ctx, options, func(ctx context.Context, a *audit.Audit) (err error) {
			report, err = o.run(ctx, conn, a)
			return err
		})
	})
	return report, bridge.Explain(o.Database.Name, err)
}

func (o *Options) run(ctx context.Context, conn *pgx.Conn, a *audit.Audit) (*audit.Report, error) {
	// If only one process can publish, the bridge is stopped during a repair. That then goes by the latest audit.
	alone := o.Repair && o.Broker.Traits().OneWriter && a.Report().Alarming()
	if !alone {
		if err := a.Compare(ctx, o.Ages); err != nil {
			return nil, err
		}
		if err := a.Save(ctx); err != nil {
			return a.Report(), err
		}
	}
	if found := a.Report(); o.Repair && found.Alarming() {
		if err := o.repair(ctx, conn, a, alone); err != nil {
			return found, err
		}
	}
	return a.Report(), failures(a)
}

func failures(a *audit.Audit) (err error) {
	for _, r := range a.Results() {
		err = errors.Join(err, r.Failure())
	}
	return err
}
