package order

import (
	"context"
	"fmt"

	"github.com/walferry/walferry/examples/shop/message"
	"github.com/walferry/walferry/examples/shop/service"
)

// register sends one event, which all three services handle. None of them can reject it, so it needs no saga.
func register(ctx context.Context, tx service.Tx, u message.User) (string, error) {
	if u.ID == "" || len(u.ID) > 255 || u.CreditCents < 0 {
		return "", fmt.Errorf("%w: a user needs an id of at most 255 bytes, and credit_cents must not be negative", service.ErrRejected)
	}
	inserted, err := tx.Changed(ctx, `INSERT INTO users (id, credit_cents) VALUES ($1, $2) ON CONFLICT DO NOTHING`, u.ID, u.CreditCents)
	if !inserted {
		return "accepted", err
	}
	return "accepted", tx.SendMessage(ctx, message.Message{Type: message.UserRegistered, User: u})
}

// addCustomer allows the user to place orders.
func addCustomer(ctx context.Context, tx service.Tx, m message.Message) error {
	_, err := tx.Exec(ctx, `INSERT INTO customers VALUES ($1) ON CONFLICT DO NOTHING`, m.User.ID)
	return err
}
