package reconcile

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/audit"
	"github.com/walferry/walferry/internal/commands/resend"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/table"
)

// This file tells a row that was updated after it was sent from other differences between a row and its record.
// Postgres does not say which rows were updated. The audit knows their periods, and the records rule out other causes.

// findChanges asks the audit which periods have updated rows. If the totals cannot be compared, the stored result
// counts.
func (o *Options) findChanges(ctx context.Context, conn *pgx.Conn, values state.Values, ofRepair resend.Totals,
	ages audit.Span,
) (*audit.PeriodStates, error) {
	if o.Repair || !o.DB.Database.Audit { // a repair has compared the totals already
		return ofRepair.PeriodStates, nil
	}
	o.beginStage(StageTotals)
	totals, err := resend.Compare(ctx, o.DB, conn, o.wait(), ages)
	if err != nil {
		totals = resend.Stored(o.DB, values)
	}
	return totals.PeriodStates, context.Cause(ctx)
}

// noteChange sets the fields changed and payload of r, which summarizes t.
func (w *run) noteChange(r *row, t *table.Row, known delivery.State) error {
	period := w.changes.Of(t)
	if !w.changes.MayBeChanged(t) || period.Holds() {
		return nil
	}
	facts, err := w.recorded.evidence.Facts(t, delivery.Findings{Totals: w.changes})
	r.changed = known == delivery.Delivered || delivery.Decide(facts) == delivery.Done
	copy(r.payload[:], w.content.hash(&route.Message{Value: t.Event.Payload}).parts.at(valuePart))
	return err
}

// updateExplains reports whether an update of a row explains how a record differs from it. If the record has the
// present payload, another value or other headers come from a change of the format.
func updateExplains(r *row, k *record) bool {
	if !r.changed {
		return false
	}
	differing, _ := differences(r, k)
	value := k.parts.at(valuePart)
	otherPayload := value != r.parts.at(valuePart) && value != parts(r.payload[:])
	onlyColumns := differing&(1<<valuePart|1<<otherHeadersPart) == 0
	return otherPayload || onlyColumns
}
