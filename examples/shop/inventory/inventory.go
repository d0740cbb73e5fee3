// Package inventory has the local transactions of the inventory service. The styles differ only in what triggers them.
package inventory

import (
	"context"

	"github.com/walferry/walferry/examples/shop/message"
	"github.com/walferry/walferry/examples/shop/service"
)

// Schema creates the tables. In production, add CHECK (on_hand >= held). Here it would hide mistakes from the tests.
const Schema = `
CREATE TABLE items (id text PRIMARY KEY, supplied bigint NOT NULL, on_hand bigint NOT NULL, held bigint NOT NULL DEFAULT 0);
CREATE TABLE addresses (id text PRIMARY KEY, address text NOT NULL);`

// Setup adds what all styles share.
func Setup(s *service.Service) {
	s.On(message.UserRegistered, addAddress)
	s.On(message.RepairStock, service.Repair)
	for command, path := range map[message.Type]string{message.BookCourier: "/book", message.CancelCourier: "/cancel"} {
		s.OnExternal(command, func(ctx context.Context, o message.Order) error {
			_, err := s.Call(ctx, service.Carrier, path, o.ID) // the order's ID is the idempotency key
			return err
		})
	}
}

func addAddress(ctx context.Context, tx service.Tx, m message.Message) error {
	_, err := tx.Exec(ctx, `INSERT INTO addresses VALUES ($1, $2) ON CONFLICT DO NOTHING`, m.User.ID, m.User.Address)
	return err
}
