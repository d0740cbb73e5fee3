// Package orchestration lets the order service coordinate, with the package saga. It takes the stock, and then the money.
package orchestration

import (
	"context"
	"errors"
	"net/http"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/examples/shop/message"
	"github.com/walferry/walferry/examples/shop/order"
	"github.com/walferry/walferry/examples/shop/service"
	"github.com/walferry/walferry/saga"
)

// Order is the coordinator.
func Order(s *service.Service) error {
	purchase, err := saga.Define(s.Sagas, saga.Definition[message.Order]{
		Name: service.Purchase,
		Steps: []saga.Step{
			{Name: "stock", To: service.Inventory, Timeout: s.Deadline},
			{Name: "payment", To: service.Payment, Timeout: s.Deadline},
		},
		OnEnd: func(ctx context.Context, tx pgx.Tx, ended saga.Instance[message.Order]) error {
			return finish(ctx, s.In(tx), ended)
		},
	})
	if err != nil {
		return err
	}
	order.Accept(s, func(ctx context.Context, tx service.Tx, o message.Order) error {
		_, err := purchase.Start(ctx, tx, o.ID, o)
		return err
	})
	s.On(message.CancelRequested, func(ctx context.Context, tx service.Tx, m message.Message) error {
		err := purchase.Cancel(ctx, tx, m.Order.ID, "by the customer")
		if errors.Is(err, saga.ErrState) || errors.Is(err, saga.ErrNotFound) {
			return nil // too late
		}
		return err
	})
	s.Mux.Handle("/sagas/", http.StripPrefix("/sagas", s.Sagas.Handler())) // a real service checks a login first
	return nil
}

func finish(ctx context.Context, tx service.Tx, ended saga.Instance[message.Order]) error {
	state, event := order.Cancelled, message.OrderCancelled
	if ended.State == saga.Completed {
		state, event = order.Confirmed, message.OrderConfirmed
	}
	_, err := tx.Exec(ctx, `UPDATE orders SET state = $2, reason = $3, finished_at = now() WHERE id = $1`, ended.ID, state, ended.Reason)
	if err != nil {
		return err
	}
	return tx.Send(ctx, ended.Data, event)
}
