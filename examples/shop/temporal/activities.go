package main

import (
	"context"

	"github.com/walferry/walferry/examples/shop/message"
	"github.com/walferry/walferry/examples/shop/order"
	"github.com/walferry/walferry/examples/shop/service"
)

// Activities run in the order service. Each causes one transaction, which writes the data and the outbox of the service that owns them.
type Activities struct{ s *service.Service }

func (a *Activities) update(ctx context.Context, o message.Order, change func(*order.Saga)) (state order.State, err error) {
	err = a.s.Transact(ctx, func(tx service.Tx) error {
		state, err = order.Update(ctx, tx, o, change)
		return err
	})
	return state, err
}

// serveStep lets an activity call a step. If the activity runs again, the step's event is not sent again.
func serveStep(s *service.Service, path string, step service.Step) {
	service.Route(s, path, func(ctx context.Context, tx service.Tx, o message.Order) (string, error) {
		event, err := step(ctx, tx, o)
		if err != nil {
			return "", err
		}
		_, err = tx.SendOnce(ctx, "activity", message.Message{Type: event, Order: o})
		return string(event), err
	})
}
