package reconcile

import (
	"context"
	"fmt"

	"github.com/walferry/walferry/bridge"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/proof/audit"
	"github.com/walferry/walferry/internal/source"
)

// doubtUnless tells the audit of a row without a record, unless its state explains that. A recorded delivery does not: it is what the audit checks.
func (c *comparison) doubtUnless(s delivery.State, source int, minute audit.Minute) {
	if !s.Withheld() || s == delivery.LeftOut {
		c.findings.Doubt(source, minute)
	}
}

// correctTotals tells the audit what a repair has found and published.
func (w *run) correctTotals(ctx context.Context) error {
	findings := w.comparison.findings
	if findings == nil || !w.repairs() {
		return nil
	}
	w.closeSnapshot(ctx)
	options := database.AuditOptions(w.o.DB, w.conn, source.Wait{Command: "reconcile", Timeout: w.o.Timeout, Say: w.o.Say})
	err := audit.With(ctx, options, func(ctx context.Context, a *audit.Audit) error { return a.Correct(ctx, findings) })
	if err != nil {
		w.hints = append(w.hints, fmt.Sprintf("the audit does not learn of this result: %v", bridge.Explain(w.o.Database.Name, err)))
	}
	return nil
}
