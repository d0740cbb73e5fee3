package inbox_test

import (
	"context"
	"database/sql"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/jackc/pgx/v5"
	_ "github.com/jackc/pgx/v5/stdlib" // database/sql's driver pgx

	"github.com/walferry/walferry/inbox"
)

var events inbox.Inbox // its table is public.inbox

// An order comes twice, and is billed once.
func ExampleInbox_Handle() {
	ctx := context.Background()
	db, err := pgx.Connect(ctx, os.Getenv("DSN")) // or a pgxpool.Pool
	if err != nil {
		log.Fatal(err)
	}
	id := "0199c2b0-7c2e-7000-8000-000000000001" // the record's header id
	for range 2 {
		fresh, err := events.Handle(ctx, db, "billing", id, func(tx pgx.Tx) error {
			_, err := tx.Exec(ctx, "INSERT INTO invoices (order_id, total) VALUES ($1, $2)", 1, "99.50")
			return err
		})
		if err != nil {
			log.Fatal(err) // do not commit the offset: the event must come again
		}
		fmt.Println(fresh)
	}
	// Output:
	// true
	// false
}

// What a poll has returned becomes one transaction. If one event fails, the others are handled one by one.
func ExampleInbox_HandleBatch() {
	ctx := context.Background()
	db, err := pgx.Connect(ctx, os.Getenv("DSN"))
	if err != nil {
		log.Fatal(err)
	}
	orders, ids := []int{1, 2, 3}, []string{"order 1", "order 2", "order 2"}
	bill := func(tx pgx.Tx, order int) error {
		_, err := tx.Exec(ctx, "INSERT INTO invoices (order_id, total) VALUES ($1, $2)", order, "99.50")
		return err
	}
	n, err := events.HandleBatch(ctx, db, "billing", ids, func(tx pgx.Tx, fresh []int) error {
		for _, i := range fresh {
			if err := bill(tx, orders[i]); err != nil {
				return err
			}
		}
		return nil
	})
	for i := 0; err != nil && i < len(ids); i++ {
		if _, err := events.Handle(ctx, db, "billing", ids[i], func(tx pgx.Tx) error { return bill(tx, orders[i]) }); err != nil {
			log.Fatal(err)
		}
	}
	fmt.Println(n)
	// Output: 2
}

// The caller begins and commits.
func ExampleInbox_Seen() {
	ctx := context.Background()
	db, err := pgx.Connect(ctx, os.Getenv("DSN"))
	if err != nil {
		log.Fatal(err)
	}
	err = pgx.BeginFunc(ctx, db, func(tx pgx.Tx) error {
		seen, err := events.Seen(ctx, tx, "billing", "order 4")
		if err != nil || seen {
			return err
		}
		_, err = tx.Exec(ctx, "INSERT INTO invoices (order_id, total) VALUES ($1, $2)", 4, "99.50")
		return err
	})
	fmt.Println(err)
	// Output: <nil>
}

func ExampleInbox_HandleSQL() {
	ctx := context.Background()
	db, err := sql.Open("pgx", os.Getenv("DSN"))
	if err != nil {
		log.Fatal(err)
	}
	fresh, err := events.HandleSQL(ctx, db, "billing", "order 5", func(tx *sql.Tx) error {
		_, err := tx.ExecContext(ctx, "INSERT INTO invoices (order_id, total) VALUES ($1, $2)", 5, "99.50")
		return err
	})
	fmt.Println(fresh, err)
	// Output: true <nil>
}

// Once a day. Here the outbox keeps rows for 7 days, and the topic keeps records for up to 14 days.
func ExampleInbox_Maintain() {
	ctx := context.Background()
	db, err := pgx.Connect(ctx, os.Getenv("DSN"))
	if err != nil {
		log.Fatal(err)
	}
	removed, err := events.Maintain(ctx, db, 30*24*time.Hour)
	fmt.Println(removed, err)
	// Output: 0 <nil>
}

func ExampleInbox_Schema() {
	fmt.Println(events.Schema())
	// Output:
	// CREATE TABLE IF NOT EXISTS "public"."inbox" (
	//   consumer text COLLATE "C" NOT NULL,
	//   id text COLLATE "C" NOT NULL,
	//   handled_at timestamptz NOT NULL DEFAULT now(),
	//   PRIMARY KEY (consumer, id)
	// )
}

// Maintain creates the partitions of the next days, so call it after the migration too.
func ExampleInbox_PartitionedSchema() {
	ctx := context.Background()
	db, err := pgx.Connect(ctx, os.Getenv("DSN"))
	if err != nil {
		log.Fatal(err)
	}
	clicks := inbox.Inbox{Table: "clicks_inbox"}
	if _, err := db.Exec(ctx, clicks.PartitionedSchema()); err != nil {
		log.Fatal(err)
	}
	fmt.Println(clicks.Maintain(ctx, db, 30*24*time.Hour))
	// Output: 0 <nil>
}

// The result is for subscribe.WithInbox, which calls it with the ID of each record.
func ExampleInbox_ForSQL() {
	db, err := sql.Open("pgx", os.Getenv("DSN"))
	if err != nil {
		log.Fatal(err)
	}
	once := events.ForSQL(db, "reports")
	for range 2 {
		fmt.Println(once(context.Background(), "order 1", func(*sql.Tx) error { return nil }))
	}
	// Output:
	// true <nil>
	// false <nil>
}
