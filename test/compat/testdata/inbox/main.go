// With the arguments DSN ID…, handles the events with both kinds of inbox table, and prints which were new. It creates missing tables.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/inbox"
)

func main() {
	ctx := context.Background()
	conn := must(pgx.Connect(ctx, os.Args[1]))
	plain, partitioned := inbox.Inbox{Table: "plain"}, inbox.Inbox{Table: "partitioned"}
	if _, err := conn.Exec(ctx, "table plain"); err != nil {
		must(conn.Exec(ctx, plain.Schema()+";"+partitioned.PartitionedSchema()))
	}
	for _, b := range []inbox.Inbox{plain, partitioned} {
		must(b.Maintain(ctx, conn, 48*time.Hour))
		for _, id := range os.Args[2:] {
			fmt.Print(must(b.Handle(ctx, conn, "billing", id, func(pgx.Tx) error { return nil })), " ")
		}
	}
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
