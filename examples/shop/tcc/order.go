// Package tcc is try, confirm, cancel. Stock and money are first held, and are taken only if both holds succeed.
package tcc

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/walferry/walferry/examples/shop/orchestration"
	"github.com/walferry/walferry/examples/shop/service"
	"github.com/walferry/walferry/saga"
)

// Order is the coordinator of the orchestration, which confirms each step that replies with a hold.
func Order(s *service.Service) error {
	s.Jobs["expired"] = service.Job{Interval: time.Second, Run: func(ctx context.Context) error { return cancelExpired(ctx, s.Sagas) }}
	return orchestration.Order(s)
}

// cancelExpired decides in place of a person. If a confirm comes too late, the saga is stuck, because another step may be confirmed already.
// This shop can undo that too, so it always cancels.
func cancelExpired(ctx context.Context, sagas *saga.Engine) error {
	expired := func(step saga.StepStatus) bool { return step.Status == saga.Expired }
	filter := saga.Filter{Saga: service.Purchase, State: saga.Stuck}
	for {
		page, err := sagas.List(ctx, filter)
		if err != nil {
			return err
		}
		for _, stuck := range page.Sagas {
			if !slices.ContainsFunc(stuck.Steps, expired) {
				continue
			}
			err := sagas.Cancel(ctx, stuck.Saga, stuck.ID, "a confirm came too late")
			if err != nil && !errors.Is(err, saga.ErrState) {
				return err
			}
		}
		if page.Next == "" {
			return nil
		}
		filter.After = page.Next
	}
}
