package subscribe_test

import (
	"context"
	"fmt"
	"log"

	"github.com/walferry/walferry/consume/event"
	"github.com/walferry/walferry/consume/subscribe"
	"github.com/walferry/walferry/consume/subscribe/subscribetest"
)

// The handler knows versions 1 and 2. An event of version 3 fails permanently, so a consumer would make it a dead letter.
func ExampleRouter() {
	type OrderPlaced struct{ Cents int }
	var router subscribe.Router
	router.On("OrderPlaced", subscribe.JSON(func(_ context.Context, e event.Event, order OrderPlaced) error {
		fmt.Printf("order %s costs %d cents\n", e.Key, order.Cents)
		return nil
	}), "1", "2")

	for _, version := range []string{"2", "3"} {
		headers := map[string]string{"eventType": "OrderPlaced", "version": version}
		err := router.Handle(context.Background(), event.Message{Key: []byte("42"), Value: []byte(`{"cents": 9950}`), Headers: headers})
		if err != nil {
			fmt.Println("version", version, "fails permanently:", subscribe.IsPermanent(err))
		}
	}
	// Output:
	// order 42 costs 9950 cents
	// version 3 fails permanently: true
}

// A tombstone has no data to decode, but can still use the inbox.
func ExampleOnce_tombstone() {
	type Tx struct{}                  // in a service: pgx.Tx
	once := subscribetest.Inbox(Tx{}) // in a service: events.For(pool, "billing")
	forget := subscribe.Once(once, func(_ context.Context, _ Tx, e event.Event, _ any) error {
		fmt.Printf("forget order %s\n", e.Key)
		return nil
	})
	router := subscribe.Router{Tombstone: func(ctx context.Context, e event.Event) error { return forget(ctx, e, nil) }}

	deleted := subscribetest.Record{Key: []byte("42"), Headers: map[string]string{"id": "e1"}}
	err := subscribetest.Deliver(context.Background(), router.Handle, deleted, deleted)
	if err != nil {
		log.Fatal(err)
	}
	// Output: forget order 42
}
