package main

import (
	"context"
	"time"

	"go.temporal.io/api/enums/v1"
	"go.temporal.io/sdk/client"
	"go.temporal.io/sdk/worker"

	"github.com/walferry/walferry/examples/shop/message"
	"github.com/walferry/walferry/examples/shop/order"
	"github.com/walferry/walferry/examples/shop/service"
)

// Order starts a workflow for each order, and runs the worker. The start goes through the outbox, because Postgres and Temporal
// have no common transaction.
func Order(s *service.Service, c client.Client, queue string) error {
	start := func(ctx context.Context, o message.Order) error {
		// The workflow has the ID of the order, so a redelivered event starts no second one. The SDK reports that as a success.
		_, err := c.ExecuteWorkflow(ctx, client.StartWorkflowOptions{
			ID: o.ID, WorkflowIDReusePolicy: enums.WORKFLOW_ID_REUSE_POLICY_REJECT_DUPLICATE, TaskQueue: queue, EnableEagerStart: true,
			WorkflowTaskTimeout: max(s.Deadline/2, 10*time.Second), // one task runs all local activities
		}, Purchase, o, s.Deadline)
		return err
	}
	order.Accept(s, order.Announce)
	order.On(s, func(*order.Saga, message.Type) {}, message.OrderTimedOut) // only counted: the workflow has its own timers
	s.OnExternal(message.OrderPlaced, start)
	s.OnExternal(message.CancelRequested, func(ctx context.Context, o message.Order) error {
		if err := start(ctx, o); err != nil { // this event may arrive first
			return err
		}
		return c.CancelWorkflow(ctx, o.ID, "")
	})
	s.Jobs["worker"] = service.Job{Interval: time.Second, Run: func(ctx context.Context) error {
		w := worker.New(c, queue, worker.Options{DeadlockDetectionTimeout: 10 * time.Second}) // 1 s is too short on a busy machine
		w.RegisterWorkflow(Purchase)
		w.RegisterActivity(&Activities{s})
		stop := make(chan any)
		defer context.AfterFunc(ctx, func() { close(stop) })()
		return w.Run(stop)
	}}
	return nil
}

// Decide confirms or aborts the order. After a crash, local activities run again, possibly with another outcome.
// So the first decision is stored in the order's row, and the workflow follows the state that Decide returns.
func (a *Activities) Decide(ctx context.Context, o message.Order, outcome message.Type) (order.State, error) {
	return a.update(ctx, o, func(saga *order.Saga) {
		switch {
		case saga.In(order.Pending) && outcome == message.PaymentTaken:
			saga.Enter(order.Confirmed)
		case saga.In(order.Pending):
			saga.Abort(outcome)
		}
	})
}

// MarkCancelled records that the compensation is complete.
func (a *Activities) MarkCancelled(ctx context.Context, o message.Order) (order.State, error) {
	return a.update(ctx, o, func(saga *order.Saga) {
		if saga.In(order.Cancelling, order.Stuck) {
			saga.Enter(order.Cancelled)
		}
	})
}
