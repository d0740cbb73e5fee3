package main

import (
	"testing"

	"github.com/walferry/walferry/consume/subscribe/subscribetest"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/outbox/outboxtest"
)

// start returns the service with an empty database. In your own tests, any Postgres will do.
func start(t *testing.T) *billing {
	pg, err := servers.Postgres(t.Context(), "18", servers.PostgresOptions{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { pg.Close() })
	b, err := open(t.Context(), pg.DSN("postgres"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(b.pool.Close)
	return b
}

func TestOneInvoiceForEachOrder(t *testing.T) {
	b := start(t)
	placed := subscribetest.Event(t, "OrderPlaced", "42", orderPlaced{Cents: 9950})
	written := outboxtest.Written(t, b.outbox, b.pool, func() {
		if err := subscribetest.Deliver(t.Context(), b.router.Handle, placed, placed); err != nil {
			t.Error(err)
		}
		if subscribetest.Deliver(t.Context(), b.router.Handle, subscribetest.Event(t, "OrderPlaced", "43", orderPlaced{})) == nil {
			t.Error("got no error for an order without an amount")
		}
	})
	const want = `{"cents":9950,"number":1}`
	if len(written) != 1 || written[0].Headers["eventType"] != "InvoiceIssued" || string(written[0].Value) != want {
		t.Errorf("got %s, want one InvoiceIssued with %s", written, want)
	}
}
