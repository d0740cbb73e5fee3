package subscribetest_test

import (
	"context"
	"fmt"

	"github.com/walferry/walferry/consume/event"
	"github.com/walferry/walferry/consume/subscribe"
	"github.com/walferry/walferry/consume/subscribe/subscribetest"
)

// The event is delivered twice, and handled once.
func Example() {
	type store struct{ invoices int }
	var db store
	bill := subscribe.WithInbox(subscribetest.Inbox(&db), func(_ context.Context, tx *store, _ event.Message) error {
		tx.invoices++
		return nil
	})
	// In a test, subscribetest.Event(t, "OrderPlaced", "42", order) builds the record.
	placed := subscribetest.Record{Key: []byte("42"), Value: []byte(`{}`), Headers: map[string]string{"id": "e1"}}
	err := subscribetest.Deliver(context.Background(), bill, placed, placed)
	fmt.Println(db.invoices, err)
	// Output: 1 <nil>
}
