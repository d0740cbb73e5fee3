package order

import (
	"context"

	"github.com/jackc/pgx/v5"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/walferry/walferry/examples/shop/message"
	"github.com/walferry/walferry/examples/shop/service"
)

// sendTimeouts sends OrderTimedOut for unfinished orders that are due. The saga handles it like any other event.
//
// Each timeout moves the due time, so that orders that never finish cannot keep others out of the batch.
// An order that is cancelling at its fourth timeout is marked as stuck. Its timeouts continue.
func sendTimeouts(ctx context.Context, tx service.Tx) error {
	rows, err := tx.Query(ctx, `
		WITH due AS MATERIALIZED (SELECT id FROM orders WHERE due_at <= now() ORDER BY due_at LIMIT 100 FOR UPDATE SKIP LOCKED)
		UPDATE orders SET due_at = now() + $1::interval * least(timeouts + 1, 10), timeouts = timeouts + 1, version = version + 1,
			state = CASE WHEN state = 'cancelling' AND timeouts >= 3 THEN 'stuck' ELSE state END
		FROM due WHERE orders.id = due.id RETURNING request, traceparent`, tx.Service.Deadline)
	if err != nil {
		return err
	}
	due, err := pgx.CollectRows(rows, pgx.RowToStructByPos[struct {
		Order       message.Order
		Traceparent string
	}])
	if err != nil {
		return err
	}
	for _, row := range due {
		if err := tx.Send(service.WithTraceparent(ctx, row.Traceparent), row.Order, message.OrderTimedOut); err != nil {
			return err
		}
	}
	return nil
}

// countStuck returns a job that updates the metric to alert on.
func countStuck(s *service.Service) func(context.Context) error {
	gauge := s.Metrics.NewGauge(prometheus.GaugeOpts{Name: "shop_orders_stuck", Help: "Orders whose compensation keeps timing out."})
	return func(ctx context.Context) error {
		return s.Transact(ctx, func(tx service.Tx) error {
			var n float64
			if err := tx.QueryRow(ctx, `SELECT count(*) FROM orders WHERE due_at IS NOT NULL AND state = 'stuck'`).Scan(&n); err != nil {
				return err
			}
			gauge.Set(n)
			return nil
		})
	}
}
