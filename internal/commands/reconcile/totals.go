package reconcile

import (
	"context"

	"github.com/walferry/walferry/internal/audit"
	"github.com/walferry/walferry/internal/commands/resend"
	"github.com/walferry/walferry/internal/table"
)

// noDoubt takes the place of the age of a row whose lack of a record does not concern the audit.
const noDoubt audit.Minute = -2

// compareTotals returns what the audit says about the periods, for a repair. The stored alarms count if the bridge has
// not passed the snapshot. For `walferry reconcile --repair`, they also count if the comparison fails.
func (o *Options) compareTotals(ctx context.Context, frame *opening, known *recorded, queries []table.Query) (resend.Totals, error) {
	if !o.Repair || !o.DB.Database.Audit {
		return resend.Totals{}, nil
	}
	stored := resend.Stored(o.DB, known.values)
	if !known.bridgePassed {
		return stored, nil
	}
	o.beginStage(StageTotals)
	totals, err := resend.Compare(ctx, o.DB, frame.Conn, o.wait(), audit.Always())
	switch {
	case err != nil && o.fullRepair():
		return resend.Totals{}, err
	case err != nil:
		return stored, nil
	case o.fullRepair():
		return totals, totals.Search(ctx, frame.Snapshot, queries, known.evidence)
	}
	return totals, nil
}
