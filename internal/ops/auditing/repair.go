package auditing

import (
	"context"
	"fmt"

	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/delivery/publish"
	"github.com/walferry/walferry/internal/ops/survey"
	"github.com/walferry/walferry/internal/proof/audit"
)

// repair publishes the periods that have unsent rows. The totals do not tell which rows those are, so it publishes all.
func (o *Options) repair(ctx context.Context) (*audit.Report, error) {
	s, err := survey.Open(ctx, survey.Options{DB: o.DB, Command: "audit", Timeout: o.Timeout, Say: o.Say})
	if err != nil {
		return nil, err
	}
	defer s.Close(ctx)
	plan, err := s.Plan(ctx, survey.InAlarm)
	if err != nil {
		return nil, err
	}
	for _, rows := range plan.Gone {
		o.Say(rows.Alarm())
	}
	o.Say(fmt.Sprintf("this may repeat events: it publishes all rows of the periods that have unsent rows (%d), and %s", plan.Rows, publish.Late))
	counts, err := s.Send(ctx, survey.InAlarm, plan)
	if err != nil {
		return nil, err
	}
	o.Say(fmt.Sprintf("rows published: %d", counts[delivery.Delivered]))
	for _, line := range counts.Lines() {
		o.Say(line)
	}
	return s.Record(ctx)
}
