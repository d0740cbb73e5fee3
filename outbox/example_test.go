package outbox_test

import (
	"context"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/outbox"
)

// An order and its event, in one transaction.
func ExampleWriter_Write() {
	ctx := context.Background()
	conn, err := pgx.Connect(ctx, os.Getenv("DSN")) // or a pgxpool.Pool
	if err != nil {
		log.Fatal(err)
	}
	events, err := outbox.New(outbox.Config{}) // once, when the service starts
	if err != nil {
		log.Fatal(err)
	}
	err = pgx.BeginFunc(ctx, conn, func(tx pgx.Tx) error {
		if _, err := tx.Exec(ctx, "INSERT INTO orders (id, total) VALUES ($1, $2)", 1, "99.50"); err != nil {
			return err
		}
		return events.Write(ctx, tx, outbox.Event{
			AggregateType: "order", AggregateID: "1", Type: "OrderPlaced", Payload: []byte(`{"order": 1, "total": "99.50"}`),
		})
	})
	fmt.Println(err)
	// Output: <nil>
}

// A batch is one round trip, and one transaction.
func ExampleWriter_Queue() {
	ctx := context.Background()
	conn, err := pgx.Connect(ctx, os.Getenv("DSN"))
	if err != nil {
		log.Fatal(err)
	}
	events, err := outbox.New(outbox.Config{})
	if err != nil {
		log.Fatal(err)
	}
	batch := &pgx.Batch{}
	batch.Queue("INSERT INTO orders (id, total) VALUES ($1, $2)", 3, "99.50")
	err = events.Queue(ctx, batch, outbox.Event{
		AggregateType: "order", AggregateID: "3", Type: "OrderPlaced", Payload: []byte(`{"order": 3, "total": "99.50"}`),
	})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(conn.SendBatch(ctx, batch).Close())
	// Output: <nil>
}

// At the start of a service: would anybody read its events?
func ExampleWriter_Check() {
	ctx := context.Background()
	conn, err := pgx.Connect(ctx, os.Getenv("DSN"))
	if err != nil {
		log.Fatal(err)
	}
	events, err := outbox.New(outbox.Config{Table: "forgotten"})
	if err != nil {
		log.Fatal(err)
	}
	if err := events.Check(ctx, conn); err != nil {
		fmt.Println(err)
	}
	// Output:
	// outbox: events cannot be written: ERROR: relation "public.forgotten" does not exist (SQLSTATE 42P01); run `walferry init`, or Writer.Schema in a migration
	// outbox: nobody reads the events: no publication has the inserts into public.forgotten: run `walferry init`
}

// A table whose column tenant becomes a Kafka header.
func ExampleWriter_Schema() {
	events, err := outbox.New(outbox.Config{Table: "shop.outbox", Headers: []string{"tenant"}})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(events.Schema())
	// Output:
	// CREATE TABLE IF NOT EXISTS "shop"."outbox" (
	//   id uuid PRIMARY KEY DEFAULT encode(set_bit(set_bit(overlay(uuid_send(gen_random_uuid())
	//     PLACING substring(int8send((extract(epoch FROM clock_timestamp()) * 1000)::bigint) FROM 3) FROM 1 FOR 6), 52, 1), 53, 1), 'hex')::uuid,
	//   aggregatetype varchar(255) NOT NULL,
	//   aggregateid varchar(255) NOT NULL,
	//   type varchar(255) NOT NULL,
	//   payload json,
	//   "tenant" text,
	//   walferry_order timestamptz DEFAULT clock_timestamp()
	// )
}

// A daily job of the table's owner adds a partition for the day after.
func ExampleWriter_Partition() {
	events, err := outbox.New(outbox.Config{})
	if err != nil {
		log.Fatal(err)
	}
	day := time.Date(2026, time.March, 1, 0, 0, 0, 0, time.UTC)
	fmt.Println(events.Partition(day, day.AddDate(0, 0, 1)))
	// Output:
	// CREATE TABLE "public"."outbox_20260301_0000" (LIKE "public"."outbox" INCLUDING ALL);
	// ALTER TABLE "public"."outbox" ATTACH PARTITION "public"."outbox_20260301_0000" FOR VALUES FROM ('019ca6b1-dc00-0000-0000-000000000000') TO ('019cabd8-3800-0000-0000-000000000000')
}

// The caller knows the ID, and uses it again if it runs the transaction again.
func ExampleNewID() {
	ev := outbox.Event{ID: outbox.NewID(), AggregateType: "order", AggregateID: "1", Type: "OrderPlaced", Payload: []byte("{}")}
	fmt.Println(len(ev.ID.String()))
	// Output: 36
}
