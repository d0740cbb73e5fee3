// Package order has what the order service does in every style: it accepts users and orders, and counts those that are stuck.
package order

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/prometheus/client_golang/prometheus"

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
	reason      text NOT NULL DEFAULT '',  -- why the order was aborted
	version     int NOT NULL DEFAULT 1,
	timeouts    int NOT NULL DEFAULT 0,
	traceparent text NOT NULL,
	created_at  timestamptz NOT NULL DEFAULT now(),
	finished_at timestamptz
);
CREATE INDEX ON orders (created_at) WHERE finished_at IS NULL;`

// Setup adds what all styles share.
func Setup(s *service.Service) {
	service.Route(s, "/users", register)
	service.Route(s, "/orders/cancel", requestCancel)
	s.On(message.UserRegistered, addCustomer)
	s.Jobs["stuck"] = service.Job{Interval: 5 * time.Second, Run: countStuck(s)}
}

// Accept serves POST /orders. start says how the saga begins.
func Accept(s *service.Service, start func(context.Context, service.Tx, message.Order) error) {
	service.Route(s, "/orders", func(ctx context.Context, tx service.Tx, o message.Order) (string, error) {
		if o.ID == "" || len(o.ID) > 255 || o.Quantity <= 0 || o.Cents <= 0 {
			return "", fmt.Errorf("%w: an order needs an id of at most 255 bytes, and positive quantity and cents", service.ErrRejected)
		}
		// If the registration has not arrived yet, the foreign key fails, and the client repeats the request.
		inserted, err := tx.Changed(ctx, `INSERT INTO orders (id, customer, request, state, traceparent)
			VALUES ($1, $2, $3, $4, $5) ON CONFLICT DO NOTHING`,
			o.ID, o.User, o, Pending, service.Traceparent(ctx))
		if !inserted {
			return "accepted", err
		}
		// The first message is committed with the row, so no reply can arrive before the row exists.
		return "accepted", start(ctx, tx, o)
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

// countStuck returns a job that updates the metric to alert on, which is the same in all styles.
func countStuck(s *service.Service) func(context.Context) error {
	gauge := s.Metrics.NewGauge(prometheus.GaugeOpts{Name: "shop_orders_stuck", Help: "Orders that a person should look at."})
	return func(ctx context.Context) error {
		stats, err := s.Sagas.Stats(ctx)
		if err != nil {
			return err
		}
		var others int
		err = s.Transact(ctx, func(tx service.Tx) error {
			return tx.QueryRow(ctx, `SELECT count(*) FROM orders WHERE finished_at IS NULL AND state = 'stuck'`).Scan(&others)
		})
		if err == nil {
			gauge.Set(float64(stats.Sagas[service.Purchase].Stuck + others))
		}
		return err
	}
}
