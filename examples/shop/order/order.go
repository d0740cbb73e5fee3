// Package order has what the order service does in every style: it accepts users and orders, stores sagas, and notices timeouts.
package order

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/examples/shop/message"
	"github.com/walferry/walferry/examples/shop/service"
)

// Schema creates the tables. Finished orders are kept, so that a late request or event cannot start them again.
const Schema = `
CREATE TABLE users (id text PRIMARY KEY, credit_cents bigint NOT NULL, created_at timestamptz NOT NULL DEFAULT now());
CREATE TABLE customers (id text PRIMARY KEY);
CREATE TABLE orders (
	id          text PRIMARY KEY,
	customer    text NOT NULL REFERENCES customers,
	request     jsonb NOT NULL,
	state       text NOT NULL,
	awaits      text[],                    -- replies that are missing
	reason      text NOT NULL DEFAULT '',  -- the event that aborted the order
	version     int NOT NULL DEFAULT 1,
	due_at      timestamptz,               -- of the next timeout; NULL if the order is finished
	timeouts    int NOT NULL DEFAULT 0,
	traceparent text NOT NULL,
	created_at  timestamptz NOT NULL DEFAULT now(),
	finished_at timestamptz
);
CREATE INDEX ON orders (due_at) WHERE due_at IS NOT NULL;`

// Setup adds what all styles share.
func Setup(s *service.Service) {
	service.Route(s, "/users", register)
	service.Route(s, "/orders/cancel", requestCancel)
	s.On(message.UserRegistered, addCustomer)
	s.Jobs["timeouts"] = service.Job{Interval: 250 * time.Millisecond, Run: func(ctx context.Context) error {
		return s.Transact(ctx, func(tx service.Tx) error { return sendTimeouts(ctx, tx) })
	}}
	s.Jobs["stuck"] = service.Job{Interval: 5 * time.Second, Run: countStuck(s)}
}

// Accept serves POST /orders. start says how the saga begins.
func Accept(s *service.Service, start func(*Saga)) {
	service.Route(s, "/orders", func(ctx context.Context, tx service.Tx, o message.Order) (string, error) {
		if o.ID == "" || len(o.ID) > 255 || o.Quantity <= 0 || o.Cents <= 0 {
			return "", fmt.Errorf("%w: an order needs an id of at most 255 bytes, and positive quantity and cents", service.ErrRejected)
		}
		saga := Saga{State: Pending}
		start(&saga)
		// If the registration has not arrived yet, the foreign key fails, and the client repeats the request.
		inserted, err := tx.Changed(ctx, `INSERT INTO orders (id, customer, request, state, awaits, due_at, traceparent)
			VALUES ($1, $2, $3, $4, $5, now() + $6, $7) ON CONFLICT DO NOTHING`,
			o.ID, o.User, o, saga.State, saga.awaits, s.Deadline, service.Traceparent(ctx))
		if !inserted {
			return "accepted", err
		}
		// The first message is committed with the row, so no reply can arrive before the row exists.
		return "accepted", tx.Send(ctx, o, saga.outgoing...)
	})
}

// requestCancel changes no order itself: the saga decides whether it can still be aborted.
func requestCancel(ctx context.Context, tx service.Tx, o message.Order) (string, error) {
	var traceparent string
	err := tx.QueryRow(ctx, `SELECT request, traceparent FROM orders WHERE id = $1`, o.ID).Scan(&o, &traceparent)
	if errors.Is(err, pgx.ErrNoRows) {
		return "", fmt.Errorf("%w: no order has this id", service.ErrRejected)
	}
	if err != nil {
		return "", err
	}
	return "accepted", tx.Send(service.WithTraceparent(ctx, traceparent), o, message.CancelRequested)
}
