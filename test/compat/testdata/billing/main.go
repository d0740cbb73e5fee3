// With the arguments DSN BROKER PREFIX MEMBER VERSION, writes an invoice for each event, and notes its duplicates.
package main

import (
	"context"
	"log"
	"os"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/consume/event"
	"github.com/walferry/walferry/consume/kafka"
	"github.com/walferry/walferry/consume/subscribe"
	"github.com/walferry/walferry/inbox"
)

func main() {
	ctx := context.Background()
	dsn, broker, prefix, member, version := os.Args[1], os.Args[2], os.Args[3], os.Args[4], os.Args[5]
	pool, err := pgxpool.New(ctx, dsn)
	if err != nil {
		log.Fatal(err)
	}
	bill := subscribe.WithInbox(inbox.Inbox{}.For(pool, "billing"), func(ctx context.Context, tx pgx.Tx, m event.Message) error {
		_, err := tx.Exec(ctx, "insert into invoices values ($1, $2)", m.Headers["id"], version)
		return err
	})
	handle := func(ctx context.Context, m event.Message) error {
		if err := bill(ctx, m); err != nil {
			return err
		}
		_, err := pool.Exec(ctx, "insert into deliveries values ($1, $2)", m.Headers["id"], version)
		return err
	}
	// No offset is committed before a kill, so the successor gets duplicates. As a static member, it starts at once.
	cfg := subscribe.Config{Group: prefix + "billing", Topics: []string{prefix + "events"}, CommitInterval: time.Hour, Timeout: time.Minute}
	consumer, err := kafka.New(cfg, handle, kgo.SeedBrokers(broker), kgo.InstanceID(member))
	if err == nil {
		err = consumer.Run(ctx)
	}
	log.Fatal(err)
}
