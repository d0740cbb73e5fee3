package topup

// docs/guides/sagas.md has a copy of this code, and a test compares the two.

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/consume/event"
	"github.com/walferry/walferry/consume/subscribe"
	"github.com/walferry/walferry/inbox"
)

// Provider handles the events that ask the payment provider. It needs the table sent_charges (id text PRIMARY KEY).
type Provider struct {
	DB     inbox.Beginner
	Client *http.Client // with a Timeout
	URL    string
}

// Charge returns nil when the provider has accepted or refused the charge. Its webhook brings the outcome.
func (p Provider) Charge(ctx context.Context, e event.Event) error {
	if subscribe.Replayed(ctx, e) {
		return nil // the saga may have been compensated since
	}
	var sent bool // the provider forgets a key after some time, so remember the charge here too
	err := inbox.Transact(ctx, p.DB, func(tx pgx.Tx) error {
		return tx.QueryRow(ctx, "SELECT EXISTS (SELECT FROM sent_charges WHERE id = $1)", string(e.Key)).Scan(&sent)
	})
	if err != nil || sent {
		return subscribe.Unavailable(err)
	}
	if _, err := p.post(ctx, "charge", e); err != nil {
		return subscribe.Unavailable(err)
	}
	return subscribe.Unavailable(inbox.Transact(ctx, p.DB, func(tx pgx.Tx) error {
		_, err := tx.Exec(ctx, "INSERT INTO sent_charges VALUES ($1) ON CONFLICT DO NOTHING", string(e.Key))
		return err
	}))
}

// CancelOrRefund first finishes the charge, so that no charge can follow its refund. Both events must have the same payload.
func (p Provider) CancelOrRefund(ctx context.Context, e event.Event) error {
	if err := p.Charge(ctx, e); err != nil {
		return err
	}
	code, err := p.post(ctx, "refund", e)
	if code == "refused" {
		return subscribe.Permanent(errors.New("the provider refuses the refund: settle it by hand"))
	}
	return subscribe.Unavailable(err)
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
