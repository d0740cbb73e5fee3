package subscribe

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/walferry/walferry/consume/event"
)

func TestRouterRules(t *testing.T) {
	var got string
	named := func(name string) EventHandler {
		return JSON(func(_ context.Context, _ event.Event, order struct{ Total int }) error {
			got = fmt.Sprint(name, " ", order.Total)
			return nil
		})
	}
	var router Router
	router.On("Placed", named("first"))
	router.On("Placed", named("second"), "2", "3")
	router.On("Paid", named("any"), AnyVersion)
	data, reference := []byte(`{"total": 7, "more": 1}`), []byte(`{"schema":"public","table":"outbox","id":"1"}`)
	check := func(eventType, version string, value []byte, want string) {
		t.Helper()
		m := event.Message{Value: value, Headers: map[string]string{"eventType": eventType, "version": version}}
		if string(value) == string(reference) {
			m.Headers["walferry-claim-check"] = "true"
		}
		got = "skipped"
		if err := router.Handle(t.Context(), m); errors.As(err, new(permanentError)) {
			got = err.Error()
		} else if err != nil {
			got = "again"
		}
		if !strings.Contains(got, want) || strings.Contains(got, "4711") {
			t.Errorf("%s %s %s: got %q, want %q and no data", eventType, version, value, got, want)
		}
	}
	check("Placed", "", data, "first 7")
	check("Placed", "1", data, "first 7")
	check("Placed", "3", data, "second 7")
	check("Placed", "4", data, `no handler for version "4"`)
	check("Paid", "9", data, "any 7")
	check("Other", "", data, "skipped")
	check("Other", "", reference, "skipped")
	check("", "", data, "has no type")
	check("Placed", "", nil, "Router.Tombstone")
	check("Placed", "", reference, "Router.Resolve")
	check("Placed", "", []byte("null"), "is null")
	check("Placed", "", []byte(`{"total": 4711.5}`), "does not fit")
	check("Placed", "", []byte("<4711>"), "not JSON")
	router.Unknown = named("unknown")
	router.Resolve = func(context.Context, event.ClaimCheck) ([]byte, error) { return nil, nil }
	check("Other", "", data, "unknown 7")
	check("Other", "", reference, "a claim check has no data")
	check("Placed", "", reference, "again")
}

// An inbox starts its transaction again after a deadlock. The handler then gets data that it has not changed.
func TestOnceDecodesAgain(t *testing.T) {
	twice := func(_ context.Context, _ string, fn func(int) error) (bool, error) {
		return true, errors.Join(fn(0), fn(0))
	}
	got := ""
	err := JSON(Once(twice, func(_ context.Context, _ int, e event.Event, totals []int) error {
		got += fmt.Sprint(totals)
		clear(totals)
		clear(e.Data)
		return nil
	}))(t.Context(), event.Event{ID: "1", Data: []byte("[7]")})
	if err != nil || got != "[7][7]" {
		t.Errorf("got %s, %v, want [7] twice", got, err)
	}
}

// Resolve runs before the inbox, so it is the first to meet an outage.
func TestResolveInOutageCostsNoAttempt(t *testing.T) {
	late, cancel := context.WithCancelCause(t.Context())
	cancel(ErrTimeout)
	var router Router
	router.On("", func(context.Context, event.Event) error { return nil })
	m := event.Message{Value: []byte(`{"schema":"public","table":"outbox","id":"1"}`), Headers: map[string]string{"walferry-claim-check": "true"}}
	check := func(ctx context.Context, cause error, want bool) {
		t.Helper()
		router.Resolve = func(context.Context, event.ClaimCheck) ([]byte, error) { return nil, cause }
		if err := router.Handle(ctx, m); err == nil || IsUnavailable(err) != want {
			t.Errorf("%v: got %v, want an error with unavailable = %v", cause, err, want)
		}
	}
	check(t.Context(), errors.New("connection refused"), true)
	check(t.Context(), nil, false)
	check(t.Context(), fmt.Errorf("select: %w", sql.ErrNoRows), false)
	check(t.Context(), Permanent(errors.New("another table")), false)
	check(late, context.Canceled, false)
}

func TestRoutesOfOneTopic(t *testing.T) {
	var got string
	named := func(name string) EventHandler {
		return func(_ context.Context, e event.Event) error { got = name + " of " + e.Topic; return nil }
	}
	var router Router
	router.OnTopic("orders", "Created", named("order"))
	router.OnTopic("users", "Created", named("user"), "2")
	router.OnTopic("users", "Deleted", named("user"))
	router.On("Deleted", named("any"))
	for _, c := range [][3]string{
		{"orders", "Created", "order of orders"},
		{"users", "Created", `no handler for version "1"`},
		{"carts", "Created", "skipped"},
		{"users", "Deleted", "user of users"},
		{"carts", "Deleted", "any of carts"},
		{"", "Created", "has no Topic"},
		{"", "Deleted", "has no Topic"},
	} {
		got = "skipped"
		if err := router.Handle(t.Context(), event.Message{Topic: c[0], Value: []byte("{}"), Headers: map[string]string{"type": c[1]}}); IsPermanent(err) {
			got = err.Error()
		}
		if !strings.Contains(got, c[2]) {
			t.Errorf("%s of %q: got %q, want %q", c[1], c[0], got, c[2])
		}
	}
}
