package repair

import (
	"context"
	"slices"

	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/commands/resend"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/lib/hint"
)

// SettleGaps is resend.Settle, and then closes the gaps with these names as a repair would. Its errors are
// *bridge.Error.
func SettleGaps(ctx context.Context, o resend.Options, names []string) (err error) {
	defer func() { err = bridge.Explain(o.DB.Database.Name, err) }()
	gaps, err := readGaps(ctx, o.DB)
	if err != nil {
		return err
	}
	for _, name := range names {
		if !slices.ContainsFunc(gaps, func(gap acceptedGap) bool { return gap.name == name }) {
			return hint.Errorf("`walferry status` names the open gaps, if there are any", "no gap is open as %q, so nothing was settled", name)
		}
	}
	for _, gap := range gaps {
		if why := gap.obstacle(false); why != nil {
			return hint.Errorf(why.Hint, "nothing was settled: %s", why.Reason)
		}
	}
	if err := resend.Settle(ctx, o, names...); err != nil {
		return err
	}
	report, err := database.ReadAudit(ctx, o.DB)
	if err != nil {
		return err
	}
	for _, gap := range gaps {
		if why := gap.obstacle(report.Alarming()); why != nil {
			return why
		}
		if err := gap.close(ctx, o); err != nil {
			return err
		}
	}
	return nil
}
