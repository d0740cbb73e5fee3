// Writes two events in one logical message to the database of the argument, and prints their ids.
package main

import (
	"context"
	"fmt"
	"log"
	"os"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/outbox"
)

func main() {
	ctx := context.Background()
	conn, err := pgx.Connect(ctx, os.Args[1])
	if err != nil {
		log.Fatal(err)
	}
	w, err := outbox.New(outbox.Config{MessagePrefix: "outbox"})
	if err != nil {
		log.Fatal(err)
	}
	var events []outbox.Event
	for range 2 {
		id := outbox.NewID()
		fmt.Println(id)
		events = append(events, outbox.Event{
			ID: id, AggregateType: "order", AggregateID: id.String()[:1], Type: "Placed", Payload: fmt.Appendf(nil, `{"id": %q}`, id),
		})
	}
	if err := pgx.BeginFunc(ctx, conn, func(tx pgx.Tx) error { return w.Write(ctx, tx, events...) }); err != nil {
		log.Fatal(err)
	}
}
