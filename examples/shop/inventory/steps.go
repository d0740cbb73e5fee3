package inventory

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/examples/shop/message"
	"github.com/walferry/walferry/examples/shop/service"
	"github.com/walferry/walferry/saga"
)

// Take removes the order's items from the stock. Check and change are one statement, so two orders cannot both get the last item.
// The row lock of Postgres does what a distributed lock would do, and it ends with the transaction.
func Take(s *service.Service) saga.Participant[message.Order] {
	return saga.Participant[message.Order]{
		Saga: service.Purchase, Step: "stock",
		Do:   reserve(s, `UPDATE items SET on_hand = on_hand - $2 WHERE id = $1 AND on_hand - held >= $2`),
		Undo: giveBack(s, `UPDATE items SET on_hand = on_hand + $2 WHERE id = $1`),
	}
}

// Hold is Take for TCC: it keeps the items for this order, until the confirm, the cancel or the expiry.
func Hold(s *service.Service) saga.Participant[message.Order] {
	p := Take(s)
	p.Hold = s.HoldTime()
	p.Do = reserve(s, `UPDATE items SET held = held + $2 WHERE id = $1 AND on_hand - held >= $2`)
	p.Release = giveBack(s, `UPDATE items SET held = held - $2 WHERE id = $1`)
	p.Confirm = func(ctx context.Context, tx pgx.Tx, o message.Order) error {
		_, err := tx.Exec(ctx, `UPDATE items SET on_hand = on_hand - $2, held = held - $2 WHERE id = $1`, o.Item, o.Quantity)
		return err
	}
	return p
}

func reserve(s *service.Service, update string) func(context.Context, pgx.Tx, *message.Order) error {
	return func(ctx context.Context, tx pgx.Tx, o *message.Order) error {
		tag, err := tx.Exec(ctx, update, o.Item, o.Quantity)
		switch {
		case err != nil:
			return err
		case tag.RowsAffected() == 0:
			return saga.Reject("sold out")
		case o.Express:
			// A rollback could not undo a call to the carrier. So the intent is committed first, and its handler makes the call.
			return s.In(tx).Send(ctx, *o, message.BookCourier)
		}
		return nil
	}
}

func giveBack(s *service.Service, update string) func(context.Context, pgx.Tx, message.Order) error {
	return func(ctx context.Context, tx pgx.Tx, o message.Order) error {
		_, err := tx.Exec(ctx, update, o.Item, o.Quantity)
		if err != nil || !o.Express {
			return err
		}
		return s.In(tx).Send(ctx, o, message.CancelCourier)
	}
}
