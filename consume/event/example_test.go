package event_test

import (
	"fmt"
	"log"

	"github.com/walferry/walferry/consume/event"
)

// Read removes the envelope around the payload.
func ExampleRead() {
	e, err := event.Read(event.Message{
		Headers: map[string]string{"id": "e1"},
		Value:   []byte(`{"id":"e1","type":"OrderPlaced","timestamp":"2026-03-01T10:15:30.000000Z","version":2,"data":{"cents":9950}}`),
	})
	if err != nil {
		log.Fatal(err)
	}
	var order struct{ Cents int }
	err = e.JSON(&order)
	fmt.Println(e.Type, e.Version, order.Cents, err)
	// Output: OrderPlaced 2 9950 <nil>
}
