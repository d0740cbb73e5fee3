package reconcile

import (
	"context"

	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/ops/survey"
	"github.com/walferry/walferry/internal/proof/audit"
)

// unseen is the age of a row that the audit was not told of.
const unseen audit.Minute = -2

// doubtUnless tells the audit of a row without a record, unless its state explains that. A recorded delivery does not: it is what the audit checks.
func (c *comparison) doubtUnless(s delivery.State, source int, minute audit.Minute) {
	unexplained := !s.Withheld() || s == delivery.LeftOut
	if unexplained && minute != unseen {
		c.findings.Doubt(source, minute)
	}
}

// compareTotals gets the verdicts of the audit for a repair. If the totals cannot be compared, the stored alarms count.
func (w *run) compareTotals(ctx context.Context) error {
	db := w.o.DB
	if !w.o.Repair || !db.Database.Audit {
		return nil
	}
	w.comparison.findings = database.NewFindings(db)
	w.totals = survey.Stored(db, w.values)
	if !w.unbroken {
		return nil
	}
	switch totals, err := survey.Compare(ctx, db, w.conn, w.wait(), audit.Always()); {
	case err == nil:
		w.totals = totals
	case w.o.Approve != nil:
		return err
	}
	return nil
}
