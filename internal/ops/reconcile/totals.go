package reconcile

import (
	"context"

	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/ops/survey"
	"github.com/walferry/walferry/internal/proof/audit"
)

// noDoubt takes the place of the age of a row whose lack of a record does not concern the audit.
const noDoubt audit.Minute = -2

// doubtUnless tells the audit of a row without a record, unless its state explains that. A recorded delivery does not: it is what the audit checks.
func (c *comparison) doubtUnless(s delivery.State, source int, minute audit.Minute) {
	unexplained := !s.Withheld() || s == delivery.LeftOut
	if unexplained && minute != noDoubt {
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
	totals, err := survey.Compare(ctx, db, w.conn, w.wait(), audit.Always())
	if err == nil {
		w.totals = totals
	}
	switch {
	case !w.o.fullRepair():
		return nil
	case err != nil:
		return err
	}
	return totals.Search(ctx, w.snapshot, w.queries, w.book)
}
