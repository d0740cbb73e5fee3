// Package barrier keeps one row for each order in the database of a saga's participant. The row says what the participant has done.
// It makes a repeated step harmless, and also a step that arrives after its own compensation.
//
// Each step locks this row first, and the item or account second. Because the order is always the same, steps cannot deadlock.
package barrier

import (
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/examples/shop/message"
	"github.com/walferry/walferry/examples/shop/service"
)

// Schema creates the table. Its key comes from the message, so a retry in another process finds the same row.
const Schema = `
CREATE TABLE barriers (
	order_id    text PRIMARY KEY,
	request     jsonb NOT NULL,
	state       text NOT NULL,
	expires_at  timestamptz NOT NULL,  -- only for the state held
	traceparent text NOT NULL,
	created_at  timestamptz NOT NULL DEFAULT now()
);
CREATE INDEX ON barriers (expires_at) WHERE state = 'held';`

// State says what has happened to the stock or the money of an order.
type State string

// A state only changes to one that is later in this list.
const (
	None      State = ""
	Held      State = "held"
	Taken     State = "taken"
	Cancelled State = "cancelled"
)

// Do runs action, unless the order has a row already. If action returns true, the row gets the state. If not, it is cancelled.
// Do reports whether the action is in effect.
func Do(ctx context.Context, tx service.Tx, o message.Order, state State, action func() (bool, error)) (bool, error) {
	previous, err := claim(ctx, tx, o, state)
	if err != nil || previous != None {
		return previous == Held || previous == Taken, err
	}
	if done, err := action(); done || err != nil {
		return done, err
	}
	return false, markCancelled(ctx, tx, o)
}

// Confirm runs action if the order has a hold that has not expired. It reports whether the row is now in the state Taken.
// Confirm and Expiry use the clock of the database, so the clocks of processes do not matter.
func Confirm(ctx context.Context, tx service.Tx, o message.Order, action func() (bool, error)) (bool, error) {
	confirmed, err := tx.Changed(ctx, `UPDATE barriers SET state = 'taken'
		WHERE order_id = $1 AND state = 'held' AND expires_at > now()`, o.ID)
	if err != nil {
		return false, err
	}
	if confirmed {
		return action()
	}
	previous, err := claim(ctx, tx, o, Cancelled)
	return previous == Taken, err
}

// Cancel returns the state that the caller must undo. If the action has not arrived yet, Cancel inserts the row that will reject it.
func Cancel(ctx context.Context, tx service.Tx, o message.Order) (previous State, err error) {
	previous, err = claim(ctx, tx, o, Cancelled)
	if previous == Held || previous == Taken {
		err = markCancelled(ctx, tx, o)
	}
	return previous, err
}

// Expiry returns a job that cancels expired holds, and sends the event for each. Each has its own transaction, to keep the order of locks.
func Expiry(s *service.Service, cancel service.Step, event message.Type) service.Job {
	return service.Job{Interval: time.Second, Run: func(ctx context.Context) (err error) {
		for err == nil {
			err = s.Transact(ctx, func(tx service.Tx) error {
				var o message.Order
				var traceparent string
				err := tx.QueryRow(ctx, `SELECT request, traceparent FROM barriers WHERE state = 'held' AND expires_at <= now()
					ORDER BY expires_at LIMIT 1 FOR UPDATE SKIP LOCKED`).Scan(&o, &traceparent)
				if err != nil {
					return err
				}
				ctx := service.WithTraceparent(ctx, traceparent)
				if _, err := cancel(ctx, tx, o); err != nil {
					return err
				}
				return tx.Send(ctx, o, event)
			})
		}
		if errors.Is(err, pgx.ErrNoRows) {
			return nil
		}
		return err
	}}
}

// claim inserts the row and returns None. If the row exists, claim locks it and returns its state.
// The INSERT comes first, because SELECT FOR UPDATE cannot lock a row that does not exist yet.
func claim(ctx context.Context, tx service.Tx, o message.Order, state State) (previous State, err error) {
	inserted, err := tx.Changed(ctx, `INSERT INTO barriers VALUES ($1, $2, $3, now() + $4, $5) ON CONFLICT (order_id) DO NOTHING`,
		o.ID, o, state, tx.Service.HoldTime(), service.Traceparent(ctx))
	if inserted || err != nil {
		return None, err
	}
	err = tx.QueryRow(ctx, `SELECT state FROM barriers WHERE order_id = $1 FOR UPDATE`, o.ID).Scan(&previous)
	return previous, err
}

func markCancelled(ctx context.Context, tx service.Tx, o message.Order) error {
	_, err := tx.Exec(ctx, `UPDATE barriers SET state = 'cancelled' WHERE order_id = $1`, o.ID)
	return err
}
