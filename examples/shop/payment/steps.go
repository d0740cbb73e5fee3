package payment

import (
	"context"
	"fmt"

	"github.com/walferry/walferry/examples/shop/barrier"
	"github.com/walferry/walferry/examples/shop/message"
	"github.com/walferry/walferry/examples/shop/service"
)

// Take debits the customer's account.
func Take(ctx context.Context, tx service.Tx, o message.Order) (message.Type, error) {
	ok, err := reserve(ctx, tx, o, barrier.Taken, `UPDATE accounts SET balance = balance - $2 WHERE id = $1 AND balance - held >= $2`)
	if !ok {
		return message.PaymentDeclined, err
	}
	return message.PaymentTaken, err
}

// Hold is a semantic lock: the money stays in the account, but no other order can spend it.
// The lock is data in the row that it protects. So it survives crashes, and needs no lock service.
func Hold(ctx context.Context, tx service.Tx, o message.Order) (message.Type, error) {
	ok, err := reserve(ctx, tx, o, barrier.Held, `UPDATE accounts SET held = held + $2 WHERE id = $1 AND balance - held >= $2`)
	if !ok {
		return message.PaymentDeclined, err
	}
	return message.PaymentHeld, err
}

func reserve(ctx context.Context, tx service.Tx, o message.Order, state barrier.State, update string) (bool, error) {
	return barrier.Do(ctx, tx, o, state, func() (bool, error) {
		// An order can overtake its user's registration. Then it must be retried, and not declined.
		if err := tx.QueryRow(ctx, `SELECT FROM accounts WHERE id = $1`, o.User).Scan(); err != nil {
			return false, fmt.Errorf("find the account, which UserRegistered creates: %w", err)
		}
		return tx.Changed(ctx, update, o.User, o.Cents)
	})
}

// Confirm debits held money.
func Confirm(ctx context.Context, tx service.Tx, o message.Order) (message.Type, error) {
	ok, err := barrier.Confirm(ctx, tx, o, func() (bool, error) {
		return tx.Changed(ctx, `UPDATE accounts SET balance = balance - $2, held = held - $2 WHERE id = $1`, o.User, o.Cents)
	})
	if !ok {
		return message.PaymentExpired, err
	}
	return message.PaymentTaken, err
}

// Refund undoes Take, Hold and Confirm. It also succeeds if there is nothing to undo.
func Refund(ctx context.Context, tx service.Tx, o message.Order) (message.Type, error) {
	previous, err := barrier.Cancel(ctx, tx, o)
	if err != nil {
		return "", err
	}
	switch previous {
	case barrier.Held:
		_, err = tx.Exec(ctx, `UPDATE accounts SET held = held - $2 WHERE id = $1`, o.User, o.Cents)
	case barrier.Taken:
		_, err = tx.Exec(ctx, `UPDATE accounts SET balance = balance + $2 WHERE id = $1`, o.User, o.Cents)
	}
	return message.PaymentRefunded, err
}
