// Package provider stands for a payment provider. It accepts a charge at once, and posts its answer later. The card says how it behaves.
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

// The test cards. The provider takes the money from each, except from Declined and from a card that it does not know.
const (
	Prompt   = "prompt"   // it answers at once
	Declined = "declined" // likewise
	Slow     = "slow"     // it answers while the shop still waits
	Twice    = "twice"    // it repeats its answer
	Late     = "late"     // it answers after the shop has given up
	Silent   = "silent"   // it never answers
)

// Cards returns all test cards.
func Cards() []string { return []string{Prompt, Declined, Slow, Twice, Late, Silent} }

// Schema creates the tables.
const Schema = `
CREATE TABLE charges (id text PRIMARY KEY, state text NOT NULL, customer text, cents bigint);
CREATE TABLE answers (n bigserial PRIMARY KEY, id text NOT NULL, approved bool NOT NULL, due_at timestamptz NOT NULL);`

// Setup adds two idempotent routes, and the job that posts the answers.
func Setup(s *service.Service) {
	service.Route(s, "/charge", charge)
	service.Route(s, "/void", void)
	s.Jobs["answer"] = service.Job{Interval: 200 * time.Millisecond, Run: func(ctx context.Context) error { return postAnswers(ctx, s) }}
}

// behaviour returns whether a card is approved, and after which times the answer is posted.
func behaviour(card string, timeout time.Duration) (approved bool, delays []time.Duration) {
	switch card {
	case Prompt:
		return true, []time.Duration{0}
	case Slow:
		return true, []time.Duration{timeout / 2}
	case Twice:
		return true, []time.Duration{0, timeout / 2}
	case Late:
		return true, []time.Duration{4 * timeout}
	case Silent:
		return true, nil
	}
	return false, []time.Duration{0}
}

// charge takes the money once for each ID.
func charge(ctx context.Context, tx service.Tx, request message.TopUp) (string, error) {
	approved, delays := behaviour(request.Card, tx.Service.CardTimeout())
	state := "declined"
	if approved {
		state = "approved"
	}
	inserted, err := tx.Changed(ctx, `INSERT INTO charges VALUES ($1, $2, $3, $4) ON CONFLICT DO NOTHING`, request.ID, state, request.User, request.Cents)
	if inserted {
		_, err = tx.Exec(ctx, `INSERT INTO answers (id, approved, due_at) SELECT $1, $2, now() + unnest($3::interval[])`, request.ID, approved, delays)
	}
	return "accepted", err
}

// void gives the money back. It is remembered, so a charge that arrives after it has no effect. An answer that is on its way still arrives.
func void(ctx context.Context, tx service.Tx, request message.TopUp) (string, error) {
	_, err := tx.Exec(ctx, `INSERT INTO charges VALUES ($1, 'void') ON CONFLICT (id) DO UPDATE SET state = 'void'`, request.ID)
	return "accepted", err
}

// postAnswers posts each answer that is due, until the shop has accepted it.
func postAnswers(ctx context.Context, s *service.Service) error {
	for {
		err := s.Transact(ctx, func(tx service.Tx) error {
			var answer message.CardAnswer
			err := tx.QueryRow(ctx, `DELETE FROM answers WHERE n = (SELECT min(n) FROM answers WHERE due_at <= now()) RETURNING id, approved`).
				Scan(&answer.ID, &answer.Approved)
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
