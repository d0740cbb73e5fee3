package topup

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/consume/event"
	"github.com/walferry/walferry/examples/shop/message"
	"github.com/walferry/walferry/examples/shop/service"
	"github.com/walferry/walferry/outbox"
	"github.com/walferry/walferry/saga"
)

// PaymentSchema creates the tables of the payment service. A payment moves through its states only in this order, and may skip some.
// failed is a decline after which the provider may still charge, and declined is a final one.
const PaymentSchema = `
CREATE TYPE payment_state AS ENUM ('sent', 'accepted', 'failed', 'refused', 'declined', 'paid', 'refunded');
CREATE TABLE payments (
	id                      text PRIMARY KEY,
	state                   payment_state NOT NULL DEFAULT 'sent',
	charge_unanswered_since timestamptz,
	refund_unanswered_since timestamptz
);
CREATE TABLE credits (id text PRIMARY KEY, account text NOT NULL, cents bigint NOT NULL);`

// Payment serves the three steps, calls the provider, and receives its answers.
func Payment(s *service.Service) error {
	_, requestErr := saga.Serve(s.Sagas, Request(s))
	awaiting, awaitErr := saga.Serve(s.Sagas, Await(s))
	_, creditErr := saga.Serve(s.Sagas, saga.Participant[message.TopUp]{Saga: service.TopUp, Step: "credit", Do: credit})
	if err := errors.Join(requestErr, awaitErr, creditErr); err != nil {
		return err
	}
	store := func(ctx context.Context, tx pgx.Tx, id, state string) error {
		if err := awaiting.Wake(ctx, tx, id); err != nil {
			return err
		}
		_, err := tx.Exec(ctx, `INSERT INTO payments (id, state) VALUES ($1, $2)
			ON CONFLICT (id) DO UPDATE SET state = greatest(payments.state, excluded.state)`, id, state)
		return err
	}
	client := service.NewClient()
	for command, handle := range map[message.Type]func(Provider, context.Context, event.Event) error{
		message.ChargeCard: Provider.Charge,
		message.VoidCharge: Provider.CancelOrRefund,
	} {
		s.Handlers.On(string(command), func(ctx context.Context, e event.Event) error {
			return handle(Provider{DB: s.DB, Client: client, URL: "http://" + s.Addrs[service.Provider], Store: store}, ctx, e)
		})
	}
	// A real service checks the provider's signature first.
	service.Route(s, "/card-answers", func(ctx context.Context, tx service.Tx, answer message.CardAnswer) (string, error) {
		err := store(ctx, tx, answer.ID, stateAfter(answer))
		if errors.Is(err, saga.ErrInvalid) {
			return "", fmt.Errorf("%w: %w", service.ErrRejected, err)
		}
		return "accepted", err
	})
	return nil
}

func stateAfter(answer message.CardAnswer) string {
	switch {
	case answer.Approved:
		return "paid"
	case answer.Final:
		return "declined"
	}
	return "failed"
}

// Request commits the intent to charge the card. Its Undo voids the charge, whether or not the provider has answered.
func Request(s *service.Service) saga.Participant[message.TopUp] {
	send := func(ctx context.Context, tx pgx.Tx, command message.Type, t message.TopUp) error {
		payload, err := json.Marshal(t)
		if err != nil {
			return err
		}
		// The requests have a topic of their own, so that the saga's commands do not wait behind them while the provider is away.
		return s.Outbox.Write(ctx, tx, outbox.Event{AggregateType: service.Provider, AggregateID: saga.ID(ctx), Type: string(command), Payload: payload})
	}
	return saga.Participant[message.TopUp]{
		Saga: service.TopUp, Step: "request",
		Do: func(ctx context.Context, tx pgx.Tx, t *message.TopUp) error {
			return send(ctx, tx, message.ChargeCard, *t)
		},
		Undo: func(ctx context.Context, tx pgx.Tx, t message.TopUp) error {
			return send(ctx, tx, message.VoidCharge, t)
		},
	}
}

// Await is done when the provider's approval is stored. It changes nothing, so it has nothing to undo.
func Await(s *service.Service) saga.Participant[message.TopUp] {
	return saga.Participant[message.TopUp]{
		Saga: service.TopUp, Step: "await",
		Do: func(ctx context.Context, tx pgx.Tx, _ *message.TopUp) error {
			var state string
			err := tx.QueryRow(ctx, "SELECT state FROM payments WHERE id = $1 AND state > 'accepted'", saga.ID(ctx)).Scan(&state)
			if errors.Is(err, pgx.ErrNoRows) {
				return saga.NotYet(s.CardTimeout()) // an answer wakes the step earlier
			}
			if err == nil && state != "paid" {
				return saga.Reject("payment " + state)
			}
			return err
		},
		Undo: func(context.Context, pgx.Tx, message.TopUp) error { return nil },
	}
}

func credit(ctx context.Context, tx pgx.Tx, t *message.TopUp) error {
	// A top-up can overtake its user's registration. Then it is retried.
	err := tx.QueryRow(ctx, `UPDATE accounts SET balance = balance + $2 WHERE id = $1 RETURNING id`, t.User, t.Cents).Scan(nil)
	if err != nil {
		return fmt.Errorf("credit the account, which UserRegistered creates: %w", err)
	}
	_, err = tx.Exec(ctx, `INSERT INTO credits VALUES ($1, $2, $3)`, t.ID, t.User, t.Cents)
	return err
}
