package auditing

import (
	"cmp"
	"context"
	"fmt"

	"github.com/walferry/walferry/internal/audit"
	"github.com/walferry/walferry/internal/commands/resend"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/publish"
)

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
