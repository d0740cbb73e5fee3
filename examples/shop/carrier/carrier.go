// Package carrier stands for the API of another company, which takes no part in the shop's transactions.
package carrier

import (
	"context"

	"github.com/walferry/walferry/examples/shop/service"
)

// Schema creates the table.
const Schema = `CREATE TABLE couriers (id text PRIMARY KEY, booked bool NOT NULL);`

// Setup adds two idempotent routes. A cancellation is remembered, so a booking that arrives after it has no effect.
func Setup(s *service.Service) {
	service.Route(s, "/book", func(ctx context.Context, tx service.Tx, id string) (string, error) {
		_, err := tx.Exec(ctx, `INSERT INTO couriers VALUES ($1, true) ON CONFLICT DO NOTHING`, id)
		return "accepted", err
	})
	service.Route(s, "/cancel", func(ctx context.Context, tx service.Tx, id string) (string, error) {
		_, err := tx.Exec(ctx, `INSERT INTO couriers VALUES ($1, false) ON CONFLICT (id) DO UPDATE SET booked = false`, id)
		return "accepted", err
	})
}
