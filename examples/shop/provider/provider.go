// Package provider stands for a payment provider. It accepts a charge at once, and posts its answer later. The card says how it behaves.
//
// It is as strict as real providers: an idempotency key belongs to one request, a repeat gets the first answer, and only a charge that
// is approved and settled can be refunded, once.
package provider

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/examples/shop/message"
	"github.com/walferry/walferry/examples/shop/service"
)

// The test cards. The provider takes the money from each, except from Declined, Invalid and a card that it does not know.
const (
	Prompt    = "prompt"    // it answers at once
	Declined  = "declined"  // likewise
	Slow      = "slow"      // it answers while the shop still waits
	Twice     = "twice"     // it repeats its answer
	Late      = "late"      // it answers after the shop has given up
	Silent    = "silent"    // it never answers
	Invalid   = "invalid"   // it refuses the request, and posts no answer
	Retried   = "retried"   // it posts a decline that is not final, and then an approval
	Unsettled = "unsettled" // it never answers, and at first puts off a refund
)

// Cards returns all test cards.
func Cards() []string {
	return []string{Prompt, Declined, Slow, Twice, Late, Silent, Invalid, Retried, Unsettled}
}

// Schema creates the tables. A payment can have several charges, if they were requested with different keys.
const Schema = `
CREATE TABLE requests (key text PRIMARY KEY, request text NOT NULL, code text);
CREATE TABLE charges (n bigserial PRIMARY KEY, id text NOT NULL, state text NOT NULL, customer text NOT NULL, cents bigint NOT NULL, settled_at timestamptz NOT NULL);
CREATE INDEX ON charges (id);
CREATE TABLE answers (n bigserial PRIMARY KEY, id text NOT NULL, approved bool NOT NULL, final bool NOT NULL, due_at timestamptz NOT NULL);`

// Setup adds the routes, and the job that posts the answers.
func Setup(s *service.Service) {
	s.Mux.Handle("POST /charge", idempotent(s, charge))
	s.Mux.Handle("POST /refund", idempotent(s, refund))
	s.Jobs["answer"] = service.Job{Interval: 200 * time.Millisecond, Run: func(ctx context.Context) error { return postAnswers(ctx, s) }}
}

// behaviour returns whether a card is approved, and after which times the final answer is posted.
func behaviour(card string, timeout time.Duration) (approved bool, delays []time.Duration) {
	switch card {
	case Prompt:
		return true, []time.Duration{0}
	case Slow, Retried:
		return true, []time.Duration{timeout / 2}
	case Twice:
		return true, []time.Duration{0, timeout / 2}
	case Late:
		return true, []time.Duration{4 * timeout}
	case Silent, Unsettled:
		return true, nil
	}
	return false, []time.Duration{0}
}

// charge takes the money.
func charge(ctx context.Context, tx service.Tx, payment string, request message.TopUp) (code, error) {
	if request.Cents <= 0 || request.Card == Invalid {
		return refused, nil
	}
	approved, delays := behaviour(request.Card, tx.Service.CardTimeout())
	state := "declined"
	if approved {
		state = "approved"
	}
	var settlesIn time.Duration
	if request.Card == Unsettled {
		settlesIn = 3 * tx.Service.CardTimeout()
	}
	_, err := tx.Exec(ctx, `INSERT INTO charges (id, state, customer, cents, settled_at) VALUES ($1, $2, $3, $4, now() + $5::interval)`,
		payment, state, request.User, request.Cents, settlesIn)
	if err == nil && request.Card == Retried {
		_, err = tx.Exec(ctx, `INSERT INTO answers (id, approved, final, due_at) VALUES ($1, false, false, now())`, payment)
	}
	if err == nil {
		_, err = tx.Exec(ctx, `INSERT INTO answers (id, approved, final, due_at) SELECT $1, $2, true, now() + unnest($3::interval[])`, payment, approved, delays)
	}
	return accepted, err
}

// refund voids the first charge of a payment. An answer that is on its way still arrives.
// The refund of an unknown charge is an error, and does not stop a charge that arrives later.
func refund(ctx context.Context, tx service.Tx, payment string, _ message.TopUp) (code, error) {
	var first int64
	var state string
	var settled bool
	err := tx.QueryRow(ctx, `SELECT n, state, settled_at <= now() FROM charges WHERE id = $1 ORDER BY n LIMIT 1`, payment).Scan(&first, &state, &settled)
	switch {
	case errors.Is(err, pgx.ErrNoRows):
		return unknownCharge, nil
	case err != nil:
		return "", err
	case state == "declined":
		return chargeDeclined, nil
	case state != "approved": // void, or disputed by the customer's bank
		return refused, nil
	case !settled:
		return notSettled, nil
	}
	_, err = tx.Exec(ctx, `UPDATE charges SET state = 'void' WHERE n = $1`, first)
	return accepted, err
}

// postAnswers posts each answer that is due, until the shop has accepted it.
func postAnswers(ctx context.Context, s *service.Service) error {
	for {
		err := s.Transact(ctx, func(tx service.Tx) error {
			var answer message.CardAnswer
			err := tx.QueryRow(ctx, `DELETE FROM answers WHERE n = (SELECT min(n) FROM answers WHERE due_at <= now()) RETURNING id, approved, final`).
				Scan(&answer.ID, &answer.Approved, &answer.Final)
			if err == nil {
				_, err = s.Call(ctx, service.Payment, "/card-answers", answer)
			}
			return err
		})
		if errors.Is(err, pgx.ErrNoRows) {
			return nil
		}
		if err != nil {
			return fmt.Errorf("post an answer: %w", err)
		}
	}
}
