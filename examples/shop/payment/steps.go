package payment

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/examples/shop/message"
	"github.com/walferry/walferry/examples/shop/service"
	"github.com/walferry/walferry/saga"
)

// Take debits the customer's account.
func Take() saga.Participant[message.Order] {
	return saga.Participant[message.Order]{
		Saga: service.Purchase, Step: "payment",
		Do:   reserve(`UPDATE accounts SET balance = balance - $2 WHERE id = $1 AND balance - held >= $2`),
		Undo: change(`UPDATE accounts SET balance = balance + $2 WHERE id = $1`),
	}
}

// Hold is Take for TCC, and a semantic lock: the money stays in the account, but no other order can spend it.
// The lock is data in the row that it protects. So it survives crashes, and needs no lock service.
func Hold(s *service.Service) saga.Participant[message.Order] {
	p := Take()
	p.Hold = s.HoldTime()
	p.Do = reserve(`UPDATE accounts SET held = held + $2 WHERE id = $1 AND balance - held >= $2`)
	p.Release = change(`UPDATE accounts SET held = held - $2 WHERE id = $1`)
	p.Confirm = change(`UPDATE accounts SET balance = balance - $2, held = held - $2 WHERE id = $1`)
	return p
}

func reserve(update string) func(context.Context, pgx.Tx, *message.Order) error {
	return func(ctx context.Context, tx pgx.Tx, o *message.Order) error {
		// An order can overtake its user's registration. Then it must be retried, and not declined.
		if err := tx.QueryRow(ctx, `SELECT FROM accounts WHERE id = $1`, o.User).Scan(); err != nil {
			return fmt.Errorf("find the account, which UserRegistered creates: %w", err)
		}
		tag, err := tx.Exec(ctx, update, o.User, o.Cents)
		if err == nil && tag.RowsAffected() == 0 {
			return saga.Reject("not enough money")
		}
		return err
	}
}

func change(update string) func(context.Context, pgx.Tx, message.Order) error {
	return func(ctx context.Context, tx pgx.Tx, o message.Order) error {
		_, err := tx.Exec(ctx, update, o.User, o.Cents)
		return err
	}
}
