package topup

// docs/guides/sagas.md tells users to copy this file, so it imports nothing of the shop.

import (
	"bytes"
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

// Provider handles the events that ask the payment provider. It needs this table:
//
//	CREATE TABLE sent_charges (id text PRIMARY KEY, code text NOT NULL DEFAULT '', first_sent timestamptz NOT NULL DEFAULT now())
type Provider struct {
	DB     inbox.Beginner
	Client *http.Client // with a Timeout
	URL    string
}

// keyLifetime is a little shorter than the time for which the provider remembers an idempotency key.
const keyLifetime = 23 * time.Hour

// Charge returns nil when the provider has accepted or refused the charge. Its webhook brings the outcome.
func (p Provider) Charge(ctx context.Context, e event.Event) error {
	_, err := p.finishCharge(ctx, e)
	return err
}

// CancelOrRefund first finishes the charge, so that no charge can follow its refund. Both events must have the same payload.
func (p Provider) CancelOrRefund(ctx context.Context, e event.Event) error {
	code, err := p.finishCharge(ctx, e)
	if err != nil || code == "refused" {
		return err
	}
	if code != "accepted" {
		return subscribe.Permanent(errors.New("sent_charges has no accepted charge for this refund: check the payment by hand"))
	}
	code, err = p.post(ctx, "refund", e)
	if err == nil && code != "accepted" {
		return subscribe.Permanent(errors.New("the provider has not accepted the refund: check the payment by hand"))
	}
	return subscribe.Unavailable(err)
}

// finishCharge returns the provider's definite answer to the charge. A replayed event begins no charge, because its saga may have
// been compensated since. The answer is then "".
func (p Provider) finishCharge(ctx context.Context, e event.Event) (code string, err error) {
	id := string(e.Key)
	var keyExpired bool
	err = inbox.Transact(ctx, p.DB, func(tx pgx.Tx) error {
		if !subscribe.Replayed(ctx, e) {
			if _, err := tx.Exec(ctx, "INSERT INTO sent_charges (id) VALUES ($1) ON CONFLICT DO NOTHING", id); err != nil {
				return err
			}
		}
		const query = "SELECT code, now() - first_sent > $2 FROM sent_charges WHERE id = $1"
		return tx.QueryRow(ctx, query, id, keyLifetime).Scan(&code, &keyExpired)
	})
	switch {
	case errors.Is(err, pgx.ErrNoRows):
		return "", nil
	case err != nil || code != "":
		return code, subscribe.Unavailable(err)
	case keyExpired: // a repeat could charge again
		return "", subscribe.Permanent(errors.New("look the charge up, set its code in sent_charges to accepted or refused, and replay"))
	}
	code, err = p.post(ctx, "charge", e)
	if err != nil {
		return "", subscribe.Unavailable(err)
	}
	return code, subscribe.Unavailable(inbox.Transact(ctx, p.DB, func(tx pgx.Tx) error {
		_, err := tx.Exec(ctx, "UPDATE sent_charges SET code = $2 WHERE id = $1", id, code)
		return err
	}))
}

// post returns the provider's definite answer. After an error, the request may or may not have taken effect.
func (p Provider) post(ctx context.Context, action string, e event.Event) (code string, err error) {
	payment := url.QueryEscape(string(e.Key)) // the saga's ID
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, p.URL+"/"+action+"?payment="+payment, bytes.NewReader(e.Data))
	if err != nil {
		return "", errors.New("the provider's URL is invalid")
	}
	request.Header.Set("Idempotency-Key", action+"/"+payment)
	response, err := p.Client.Do(request)
	if err != nil {
		return "", fmt.Errorf("%s: %w", action, errors.Unwrap(err)) // without the URL, so that the log has no ID
	}
	defer response.Body.Close()
	var answer struct{ Code string }
	err = json.NewDecoder(response.Body).Decode(&answer)
	definite := slices.Contains([]string{"accepted", "refused", "unknown_charge"}, answer.Code)
	if err != nil || !definite {
		return "", fmt.Errorf("%s: no definite answer, with the status %d", action, response.StatusCode)
	}
	return answer.Code, nil
}
