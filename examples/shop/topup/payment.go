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

// PaymentSchema creates the tables of the payment service.
const PaymentSchema = `
CREATE TABLE sent_charges (id text PRIMARY KEY, code text NOT NULL DEFAULT '', first_sent timestamptz NOT NULL DEFAULT now());
CREATE TABLE card_answers (id text PRIMARY KEY, approved bool NOT NULL);
CREATE TABLE credits (id text PRIMARY KEY, account text NOT NULL, cents bigint NOT NULL);`

// Payment serves the three steps, calls the provider, and receives its answers.
func Payment(s *service.Service) error {
	_, requestErr := saga.Serve(s.Sagas, Request(s))
	awaiting, awaitErr := saga.Serve(s.Sagas, Await(s))
	_, creditErr := saga.Serve(s.Sagas, saga.Participant[message.TopUp]{Saga: service.TopUp, Step: "credit", Do: credit})
	if err := errors.Join(requestErr, awaitErr, creditErr); err != nil {
		return err
	}
	client := service.NewClient()
	for command, handle := range map[message.Type]func(Provider, context.Context, event.Event) error{
		message.ChargeCard: Provider.Charge,
		message.VoidCharge: Provider.CancelOrRefund,
	} {
		s.Handlers.On(string(command), func(ctx context.Context, e event.Event) error {
			return handle(Provider{DB: s.DB, Client: client, URL: "http://" + s.Addrs[service.Provider]}, ctx, e)
		})
	}
	// A real service checks the provider's signature first.
	service.Route(s, "/card-answers", func(ctx context.Context, tx service.Tx, answer message.CardAnswer) (string, error) {
		err := awaiting.Wake(ctx, tx, answer.ID)
		if errors.Is(err, saga.ErrInvalid) {
			return "", fmt.Errorf("%w: %w", service.ErrRejected, err)
		}
		if err == nil { // the first answer counts
			_, err = tx.Exec(ctx, `INSERT INTO card_answers VALUES ($1, $2) ON CONFLICT DO NOTHING`, answer.ID, answer.Approved)
		}
		return "accepted", err
	})
	return nil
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
			var approved bool
			err := tx.QueryRow(ctx, `SELECT approved FROM card_answers WHERE id = $1`, saga.ID(ctx)).Scan(&approved)
			switch {
			case errors.Is(err, pgx.ErrNoRows):
				return saga.NotYet(s.CardTimeout()) // an answer wakes the step earlier
			case err == nil && !approved:
				return saga.Reject("the card is declined")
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
