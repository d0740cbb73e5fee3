// Package topup is a saga that waits for another company: a customer adds money from a card to the account, through a payment provider.
// It runs beside each style of the purchase.
package topup

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/examples/shop/message"
	"github.com/walferry/walferry/examples/shop/service"
	"github.com/walferry/walferry/saga"
)

// OrderSchema creates the table of the order service.
const OrderSchema = `
CREATE TABLE top_ups (
	id          text PRIMARY KEY,
	customer    text NOT NULL REFERENCES customers,
	card        text NOT NULL,
	cents       bigint NOT NULL,
	state       text NOT NULL DEFAULT 'running',
	reason      text NOT NULL DEFAULT '',
	created_at  timestamptz NOT NULL DEFAULT now(),
	finished_at timestamptz
);`

// Order is the coordinator, and serves POST /topups. It knows nothing of the provider, except that a step may take long.
func Order(s *service.Service) error {
	topUps, err := saga.Define(s.Sagas, saga.Definition[message.TopUp]{
		Name: service.TopUp,
		Steps: []saga.Step{
			{Name: "request", To: service.Payment, Timeout: s.Deadline},
			{Name: "await", To: service.Payment, Timeout: s.CardTimeout()},
			{Name: "credit", To: service.Payment, Timeout: s.Deadline, Pivot: true}, // the customer may spend the money at once
		},
		OnEnd: func(ctx context.Context, tx pgx.Tx, ended saga.Instance[message.TopUp]) error {
			_, err := tx.Exec(ctx, `UPDATE top_ups SET state = $2, reason = $3, finished_at = now() WHERE id = $1`, ended.ID, ended.State, ended.Reason)
			return err
		},
	})
	if err != nil {
		return err
	}
	service.Route(s, "/topups", func(ctx context.Context, tx service.Tx, t message.TopUp) (string, error) {
		validID := t.ID != "" && len(t.ID) <= 255
		if !validID || t.Card == "" || t.Cents <= 0 {
			return "", fmt.Errorf("%w: a top-up needs an id of at most 255 bytes, a card, and positive cents", service.ErrRejected)
		}
		inserted, err := tx.Changed(ctx, `INSERT INTO top_ups (id, customer, card, cents) VALUES ($1, $2, $3, $4) ON CONFLICT DO NOTHING`,
			t.ID, t.User, t.Card, t.Cents)
		if inserted {
			_, err = topUps.Start(ctx, tx, t.ID, t)
		}
		return "accepted", err
	})
	return nil
}
