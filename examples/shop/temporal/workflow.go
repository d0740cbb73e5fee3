package main

import (
	"time"

	"go.temporal.io/sdk/temporal"
	"go.temporal.io/sdk/workflow"

	"github.com/walferry/walferry/examples/shop/message"
	"github.com/walferry/walferry/examples/shop/order"
)

// Purchase is the workflow of one order.
func Purchase(ctx workflow.Context, o message.Order, deadline time.Duration) error {
	outcome := buy(ctx, o, workflow.GetInfo(ctx).WorkflowStartTime.Add(deadline))
	// If the workflow is cancelled, its context starts no more activities. The compensation must run in that case too.
	ctx, _ = workflow.NewDisconnectedContext(ctx)
	return finish(ctx, o, outcome)
}

// buy returns PaymentTaken, or the reason to abort. Its steps have a time limit, because a server retries them forever by default.
func buy(ctx workflow.Context, o message.Order, deadline time.Time) (outcome message.Type) {
	for _, activity := range []string{"TakeStock", "TakePayment"} {
		limit := deadline.Sub(workflow.Now(ctx))
		if limit <= 0 {
			return message.OrderTimedOut
		}
		err := execute(ctx, limit, &outcome, activity, o)
		switch {
		case ctx.Err() != nil:
			return message.CancelRequested
		case err != nil:
			return message.OrderTimedOut
		case outcome == message.StockRejected:
			return outcome
		}
	}
	return outcome
}

// finish confirms the order, or compensates. Its steps have no limit, because giving up would lose stock or money.
func finish(ctx workflow.Context, o message.Order, outcome message.Type) error {
	var state order.State
	if err := execute(ctx, 0, &state, "Decide", o, outcome); err != nil || state == order.Confirmed {
		return err
	}
	// Both steps are always compensated, because a step without a recorded result may have run.
	for _, activity := range []string{"RefundPayment", "ReleaseStock", "MarkCancelled"} {
		if err := execute(ctx, 0, nil, activity, o); err != nil {
			return err
		}
	}
	return nil
}

// execute tries once as a local activity, which needs no round trip to the server. If that fails, the server schedules a
// regular activity, and retries it for the duration of limit. 0 means no limit.
func execute(ctx workflow.Context, limit time.Duration, result any, activity string, args ...any) error {
	local := workflow.WithLocalActivityOptions(ctx, workflow.LocalActivityOptions{
		StartToCloseTimeout: 7 * time.Second, RetryPolicy: &temporal.RetryPolicy{MaximumAttempts: 1},
	})
	if err := workflow.ExecuteLocalActivity(local, activity, args...).Get(ctx, result); err == nil || ctx.Err() != nil {
		return err
	}
	regular := workflow.WithActivityOptions(ctx, workflow.ActivityOptions{
		StartToCloseTimeout: 10 * time.Second, ScheduleToCloseTimeout: limit, RetryPolicy: &temporal.RetryPolicy{MaximumInterval: 3 * time.Second},
	})
	return workflow.ExecuteActivity(regular, activity, args...).Get(ctx, result)
}
