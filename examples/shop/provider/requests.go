package provider

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net/http"

	"github.com/walferry/walferry/examples/shop/message"
	"github.com/walferry/walferry/examples/shop/service"
)

// code is the provider's answer to a request. The body of a response is {"code": "accepted"}, for example.
type code string

const (
	accepted       code = "accepted"
	refused        code = "refused"
	unknownCharge  code = "unknown_charge"
	chargeDeclined code = "charge_declined"

	// These are not stored, so a repeat may get another answer.
	notSettled     code = "not_settled"
	invalidRequest code = "invalid_request"
	keyReused      code = "key_reused"
	unavailable    code = "unavailable"
)

func (c code) status() int {
	switch c {
	case accepted:
		return http.StatusOK
	case refused, chargeDeclined:
		return http.StatusPaymentRequired
	case unknownCharge:
		return http.StatusNotFound
	case invalidRequest:
		return http.StatusBadRequest
	case notSettled:
		return http.StatusConflict
	case keyReused:
		return http.StatusUnprocessableEntity
	}
	return http.StatusServiceUnavailable
}

// operation changes a payment. The client chooses the payment's ID.
type operation func(ctx context.Context, tx service.Tx, payment string, request message.TopUp) (code, error)

// idempotent serves an operation, once for each value of the header Idempotency-Key.
func idempotent(s *service.Service, do operation) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		answer, err := serve(s, r, do)
		if err != nil {
			slog.Warn("a request failed, the client may repeat it", "path", r.URL.Path, "error", err)
			answer = unavailable
		}
		w.Header().Set("Content-Type", "application/json")
		w.WriteHeader(answer.status())
		_ = json.NewEncoder(w).Encode(map[string]code{"code": answer}) // fails only if the client is gone
	}
}

func serve(s *service.Service, r *http.Request, do operation) (answer code, err error) {
	body, err := io.ReadAll(io.LimitReader(r.Body, 1<<16))
	if err != nil {
		return "", err
	}
	ctx := r.Context()
	key := r.Header.Get("Idempotency-Key")
	payment := r.URL.Query().Get("payment")
	var topUp message.TopUp
	if key == "" || payment == "" || json.Unmarshal(body, &topUp) != nil {
		return invalidRequest, nil
	}
	request := fmt.Sprintf("%s %q", r.URL.RequestURI(), body)
	err = s.Transact(ctx, func(tx service.Tx) error {
		// The update changes nothing. It waits for a request with the same key that is still running.
		var firstRequest string
		err := tx.QueryRow(ctx, `INSERT INTO requests VALUES ($1, $2) ON CONFLICT (key) DO UPDATE SET key = excluded.key
			RETURNING request, coalesce(code, '')`, key, request).Scan(&firstRequest, &answer)
		switch {
		case err != nil:
			return err
		case firstRequest != request:
			answer = keyReused
			return nil
		case answer != "":
			return nil
		}
		answer, err = do(ctx, tx, payment, topUp)
		if err == nil && answer != notSettled {
			_, err = tx.Exec(ctx, `UPDATE requests SET code = $2 WHERE key = $1`, key, answer)
		}
		return err
	})
	return answer, err
}
