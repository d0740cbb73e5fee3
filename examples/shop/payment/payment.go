// Package payment has the local transactions of the payment service. The styles differ only in what triggers them.
package payment

import (
	"context"

	"github.com/walferry/walferry/examples/shop/message"
	"github.com/walferry/walferry/examples/shop/service"
)

// Schema creates the tables. Amounts are in cents. In production, add CHECK (balance >= held). Here it would hide mistakes from the tests.
const Schema = `
CREATE TABLE accounts (id text PRIMARY KEY, balance bigint NOT NULL, held bigint NOT NULL DEFAULT 0);`

// Setup adds what all styles share.
func Setup(s *service.Service) {
	s.On(message.UserRegistered, addCredit)
	s.On(message.RepairPayment, service.Repair)
}

// addCredit is not idempotent. It relies on the inbox.
func addCredit(ctx context.Context, tx service.Tx, m message.Message) error {
	_, err := tx.Exec(ctx, `INSERT INTO accounts VALUES ($1, $2) ON CONFLICT (id) DO UPDATE SET balance = accounts.balance + $2`,
		m.User.ID, m.User.CreditCents)
	return err
}
