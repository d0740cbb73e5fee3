package service

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"time"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/trace"
)

// ErrRejected marks a request that would fail again if it was repeated. Its HTTP status is 400.
var ErrRejected = errors.New("rejected")

// Route serves POST requests with a JSON body. fn runs in a transaction, and its result is the text of the answer.
func Route[Body any](s *Service, path string, fn func(context.Context, Tx, Body) (string, error)) {
	s.Mux.HandleFunc("POST "+path, func(w http.ResponseWriter, r *http.Request) {
		var body Body
		if err := json.NewDecoder(http.MaxBytesReader(w, r.Body, 1<<16)).Decode(&body); err != nil {
			http.Error(w, "read the JSON body: "+err.Error(), http.StatusBadRequest)
			return
		}
		answer, result, start := "", "ok", time.Now()
		ctx, span := otel.Tracer("shop").Start(WithTraceparent(r.Context(), r.Header.Get(traceparent)), r.Pattern, trace.WithSpanKind(trace.SpanKindServer))
		defer span.End()
		err := s.Transact(ctx, func(tx Tx) (err error) {
			answer, err = fn(ctx, tx, body)
			return err
		})
		if err != nil {
			result = "error"
			span.SetStatus(codes.Error, err.Error())
		}
		s.durations.WithLabelValues(r.Pattern, result).Observe(time.Since(start).Seconds())
		switch {
		case errors.Is(err, ErrRejected):
			http.Error(w, err.Error(), http.StatusBadRequest)
		case err != nil:
			slog.Warn("a request failed, the client may repeat it", "path", path, "error", err)
			http.Error(w, "the outcome is unknown: repeat the request", http.StatusServiceUnavailable)
		default:
			fmt.Fprint(w, answer)
		}
	})
}

// Call sends a request to a route of another service.
func (s *Service) Call(ctx context.Context, name, path string, body any) (string, error) {
	return Post(ctx, s.client, "http://"+s.Addrs[name]+path, body)
}

// NewClient returns an HTTP client with a time limit, which keeps enough connections for concurrent handlers.
func NewClient() *http.Client {
	return &http.Client{Timeout: 30 * time.Second, Transport: &http.Transport{MaxIdleConnsPerHost: 100}}
}

// Post sends body and the trace of ctx to a route, and returns the answer.
func Post(ctx context.Context, client *http.Client, url string, body any) (string, error) {
	payload, err := json.Marshal(body)
	if err != nil {
		return "", fmt.Errorf("POST %s: %w", url, err)
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(payload))
	if err != nil {
		return "", err
	}
	request.Header.Set(traceparent, Traceparent(ctx))
	response, err := client.Do(request)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	answer, err := io.ReadAll(response.Body)
	if response.StatusCode != http.StatusOK {
		return "", fmt.Errorf("POST %s: %s: %s", url, response.Status, bytes.TrimSpace(answer))
	}
	return string(answer), err
}

func (s *Service) serveHTTP(ctx context.Context) error {
	server := &http.Server{Addr: s.Addrs[s.Name], Handler: s.Mux, ReadHeaderTimeout: 10 * time.Second}
	// Clients repeat requests that get no answer, so open requests need not finish.
	defer context.AfterFunc(ctx, func() { _ = server.Close() })()
	if err := server.ListenAndServe(); !errors.Is(err, http.ErrServerClosed) {
		return fmt.Errorf("serve HTTP: %w", err)
	}
	return nil
}
