package service

import (
	"context"

	"github.com/walferry/walferry/examples/shop/message"
	"github.com/walferry/walferry/saga"
)

// Step is a local transaction of a saga that has no saga.Coordinator. It returns the event that says what has happened. Steps are idempotent.
type Step func(ctx context.Context, tx Tx, o message.Order) (message.Type, error)

// Do returns the step that runs the service's action behind its barrier.
func Do(done, rejected message.Type) Step {
	return func(ctx context.Context, tx Tx, o message.Order) (message.Type, error) {
		result, err := tx.Service.Barrier.Do(ctx, tx, o.ID, &o)
		if result.Status != saga.Done {
			return rejected, err
		}
		return done, err
	}
}

// Undo returns the step that compensates Do. It also succeeds if there is nothing to undo.
func Undo(undone message.Type) Step {
	return func(ctx context.Context, tx Tx, o message.Order) (message.Type, error) {
		return undone, tx.Service.Barrier.Undo(ctx, tx, o.ID)
	}
}

// Reply returns a handler that runs the step, and sends its event.
func Reply(step Step) Handler {
	return func(ctx context.Context, tx Tx, m message.Message) error {
		reply, err := step(ctx, tx, m.Order)
		if err != nil {
			return err
		}
		return tx.Send(ctx, m.Order, reply)
	}
}

// Repair handles a command of the reconciliation, in any style: it makes the service's step agree with the outcome of the order.
func Repair(ctx context.Context, tx Tx, m message.Message) error {
	barrier := tx.Service.Barrier
	if !m.Confirmed {
		return barrier.Undo(ctx, tx, m.Order.ID)
	}
	result, err := barrier.Do(ctx, tx, m.Order.ID, &m.Order)
	if err == nil && result.Status == saga.Held {
		_, err = barrier.Confirm(ctx, tx, m.Order.ID)
	}
	return err
}
