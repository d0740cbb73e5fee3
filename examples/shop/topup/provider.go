package topup

// saga/README.md tells users to copy this file, so it imports nothing of the shop.

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/consume/event"
	"github.com/walferry/walferry/consume/subscribe"
	"github.com/walferry/walferry/inbox"
)

// Provider handles the events that ask the payment provider. It needs the table payments, which the guide shows.
// Never delete its rows, because a repair or a backfill can send an old charge again. A payment has one of these states:
//
//	State     Meaning                                        The saga        A compensation
//	sent      The charge has no answer yet.                  waits           finishes the charge first
//	accepted  The provider will post the outcome.            waits           cancels or refunds
//	failed    The card was declined, but may yet be charged. is compensated  cancels or refunds
//	refused   The request was invalid.                       is compensated  sends nothing
//	declined  The decline is final. If in doubt, use failed. is compensated  sends nothing
//	paid      The provider has taken the money.              continues       refunds
//	refunded  The charge is cancelled or refunded.           is compensated  sends nothing
//
// Route the event types Charge and CancelOrRefund to the methods with these names. Give their topic a consumer of its
// own, and leave that out of the readiness probe. Five waiting refunds in a row count as an outage, and a service that
// is not ready gets no webhooks.
//
// Adapt the method post to your provider, and keep these rules:
//
//   - An idempotency key names one request, so the charge and its refund have different keys. The saga's ID names the
//     payment.
//   - Only a definite answer ends a request. Otherwise return subscribe.Unavailable, which retries without a limit.
//     Treat an invalid request as refused, and retry a refund that is "not settled yet".
//   - A charge never follows its refund, even if the events are reordered or replayed. So after an outage of the
//     provider, an order that was cancelled meanwhile is first charged, and then refunded.
//   - An unanswered request is repeated only while the provider knows its key. After keyLifetime it becomes a dead
//     letter. Look the payment up, and correct its row as the error says. A charge that the provider never got is refused.
type Provider struct {
	DB     inbox.Beginner
	Client *http.Client // with a Timeout
	URL    string

	// Store moves the state of a payment forward, and wakes its saga. The handler of the provider's webhook calls it too.
	Store func(ctx context.Context, tx pgx.Tx, id, state string) error
}

// keyLifetime is a little shorter than the time for which the provider remembers an idempotency key.
const keyLifetime = 23 * time.Hour

// Charge returns nil when the provider has accepted or refused the charge. A replayed event begins no charge, because its saga may have
// been compensated since.
func (p Provider) Charge(ctx context.Context, e event.Event) error {
	state, err := p.state(ctx, e)
	if err != nil || state != "sent" {
		return err
	}
	return p.request(ctx, "charge", e)
}

// CancelOrRefund first finishes the charge, so that no charge can follow its refund. Both events must have the same payload.
func (p Provider) CancelOrRefund(ctx context.Context, e event.Event) error {
	if err := p.Charge(ctx, e); err != nil {
		return err
	}
	switch state, err := p.state(ctx, e); {
	case err != nil, slices.Contains([]string{"refused", "declined", "refunded"}, state):
		return err
	case state == "":
		return subscribe.Permanent(errors.New("payments has no row for this refund: check the payment by hand"))
	}
	return p.request(ctx, "refund", e)
}

// state returns the state of the event's payment, or "". It creates the row, unless the event is replayed.
func (p Provider) state(ctx context.Context, e event.Event) (state string, err error) {
	err = p.transact(ctx, func(tx pgx.Tx) error {
		if !subscribe.Replayed(ctx, e) {
			if _, err := tx.Exec(ctx, "INSERT INTO payments (id) VALUES ($1) ON CONFLICT DO NOTHING", string(e.Key)); err != nil {
				return err
			}
		}
		return tx.QueryRow(ctx, "SELECT coalesce((SELECT state::text FROM payments WHERE id = $1), '')", string(e.Key)).Scan(&state)
	})
	return state, err
}

// request posts a charge or a refund, and stores the answer. It repeats an unanswered request only while the provider knows its key.
func (p Provider) request(ctx context.Context, action string, e event.Event) error {
	id := string(e.Key)
	column := action + "_unanswered_since"
	var keyExpired bool
	err := p.transact(ctx, func(tx pgx.Tx) error {
		query := fmt.Sprintf("UPDATE payments SET %[1]s = coalesce(%[1]s, now()) WHERE id = $1 RETURNING now() - %[1]s > $2", column)
		return tx.QueryRow(ctx, query, id, keyLifetime).Scan(&keyExpired)
	})
	if err != nil {
		return err
	}
	if keyExpired {
		return subscribe.Permanent(fmt.Errorf("the %s may have taken effect: look it up, set state in payments, set %s to NULL, and replay", action, column))
	}
	answer, err := p.post(ctx, action, e)
	if err != nil {
		return subscribe.Unavailable(err)
	}
	err = p.transact(ctx, func(tx pgx.Tx) error {
		if err := p.Store(ctx, tx, id, answer.state); err != nil {
			return err
		}
		_, err := tx.Exec(ctx, "UPDATE payments SET "+column+" = NULL WHERE id = $1", id)
		return err
	})
	return cmp.Or(err, answer.err)
}

// transact uses no attempts, because no saga would repeat a request that is given up.
func (p Provider) transact(ctx context.Context, fn func(pgx.Tx) error) error {
	return subscribe.Unavailable(inbox.Transact(ctx, p.DB, fn))
}

// answer is what a response of the provider means.
type answer struct {
	state string // the payment has come at least this far
	err   error  // why the request has had no effect, and is still needed
}

// post returns the provider's answer. After an error, the request may or may not have taken effect.
func (p Provider) post(ctx context.Context, action string, e event.Event) (answer, error) {
	payment := url.QueryEscape(string(e.Key)) // the saga's ID
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, p.URL+"/"+action+"?payment="+payment, bytes.NewReader(e.Data))
	if err != nil {
		return answer{}, errors.New("the provider's URL is invalid")
	}
	request.Header.Set("Idempotency-Key", action+"/"+payment)
	response, err := p.Client.Do(request)
	if err != nil {
		return answer{}, fmt.Errorf("%s: %w", action, errors.Unwrap(err)) // without the URL, so that the log has no ID
	}
	defer response.Body.Close()
	var body struct{ Code string }
	_ = json.NewDecoder(response.Body).Decode(&body) // an unreadable body has no code
	switch action + " " + body.Code {
	case "charge accepted", "charge refused":
		return answer{state: body.Code}, nil
	case "refund accepted":
		return answer{state: "refunded"}, nil
	case "refund charge_declined": // before its webhook has arrived
		return answer{state: "declined"}, nil
	case "refund not_settled":
		return answer{"accepted", subscribe.Unavailable(errors.New("refund: the charge is not settled yet"))}, nil
	case "refund refused", "refund unknown_charge":
		return answer{"accepted", subscribe.Permanent(errors.New("the provider has not accepted the refund: check the payment by hand"))}, nil
	}
	return answer{}, fmt.Errorf("%s: no definite answer, with the status %d", action, response.StatusCode)
}
