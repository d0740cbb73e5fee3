package inventory

import (
	"context"

	"github.com/walferry/walferry/examples/shop/barrier"
	"github.com/walferry/walferry/examples/shop/message"
	"github.com/walferry/walferry/examples/shop/service"
)

// Take removes the order's items from the stock. Check and change are one statement, so two orders cannot both get the last item.
// The row lock of Postgres does what a distributed lock would do, and it ends with the transaction.
func Take(ctx context.Context, tx service.Tx, o message.Order) (message.Type, error) {
	ok, err := reserve(ctx, tx, o, barrier.Taken, `UPDATE items SET on_hand = on_hand - $2 WHERE id = $1 AND on_hand - held >= $2`)
	if !ok {
		return message.StockRejected, err
	}
	return message.StockTaken, err
}

// Hold keeps the items for this order, until Confirm, Release or the expiry.
func Hold(ctx context.Context, tx service.Tx, o message.Order) (message.Type, error) {
	ok, err := reserve(ctx, tx, o, barrier.Held, `UPDATE items SET held = held + $2 WHERE id = $1 AND on_hand - held >= $2`)
	if !ok {
		return message.StockRejected, err
	}
	return message.StockHeld, err
}

func reserve(ctx context.Context, tx service.Tx, o message.Order, state barrier.State, update string) (bool, error) {
	return barrier.Do(ctx, tx, o, state, func() (bool, error) {
		ok, err := tx.Changed(ctx, update, o.Item, o.Quantity)
		if ok && o.Express {
			// A rollback could not undo a call to the carrier. So the intent is committed first, and its handler makes the call.
			err = tx.Send(ctx, o, message.BookCourier)
		}
		return ok, err
	})
}

// Confirm removes held items from the stock.
func Confirm(ctx context.Context, tx service.Tx, o message.Order) (message.Type, error) {
	ok, err := barrier.Confirm(ctx, tx, o, func() (bool, error) {
		return tx.Changed(ctx, `UPDATE items SET on_hand = on_hand - $2, held = held - $2 WHERE id = $1`, o.Item, o.Quantity)
	})
	if !ok {
		return message.StockExpired, err
	}
	return message.StockTaken, err
}

// Release undoes Take, Hold and Confirm. It also succeeds if there is nothing to undo.
func Release(ctx context.Context, tx service.Tx, o message.Order) (message.Type, error) {
	previous, err := barrier.Cancel(ctx, tx, o)
	if err != nil {
		return "", err
	}
	switch previous {
	case barrier.Held:
		_, err = tx.Exec(ctx, `UPDATE items SET held = held - $2 WHERE id = $1`, o.Item, o.Quantity)
	case barrier.Taken:
		_, err = tx.Exec(ctx, `UPDATE items SET on_hand = on_hand + $2 WHERE id = $1`, o.Item, o.Quantity)
	default:
		return message.StockReleased, nil
	}
	if err == nil && o.Express {
		err = tx.Send(ctx, o, message.CancelCourier)
	}
	return message.StockReleased, err
}
