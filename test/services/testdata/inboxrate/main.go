// Inboxrate prints how many records a second a new group handles with the inbox, and one INSERT for each.
// It is built with each version of consume and inbox that is compared.
package main

import (
	"context"
	"crypto/rand"
	"flag"
	"fmt"
	"log"
	"strings"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/consume"
	"github.com/walferry/walferry/inbox"
)

func main() {
	brokers := flag.String("brokers", "", "with commas between them")
	topic := flag.String("topic", "", "the topic to read")
	dsn := flag.String("dsn", "", "of a database with an inbox and effects")
	records := flag.Int64("records", 0, "how many to handle")
	timeout := flag.Duration("timeout", 0, "Config.Timeout")
	flag.Parse()
	ctx, stop := context.WithCancel(context.Background())
	pool, err := pgxpool.New(ctx, *dsn)
	if err != nil {
		log.Fatal(err)
	}
	var seen, began atomic.Int64
	bill := func(ctx context.Context, tx pgx.Tx, r *kgo.Record) error {
		switch seen.Add(1) {
		case 1:
			began.Store(time.Now().UnixNano())
		case *records:
			fmt.Println(float64(*records) / time.Since(time.Unix(0, began.Load())).Seconds())
			stop()
		}
		_, err := tx.Exec(ctx, "INSERT INTO effects VALUES ('billing', $1)", string(r.Key))
		return err
	}
	cfg := consume.Config{Group: rand.Text(), Topics: []string{*topic}, Concurrency: 4, Timeout: *timeout}
	handler := consume.WithInbox(inbox.Inbox{}.For(pool, "billing"), bill)
	consumer, err := consume.New(cfg, handler, kgo.SeedBrokers(strings.Split(*brokers, ",")...))
	if err == nil {
		err = consumer.Run(ctx)
	}
	if err != nil {
		log.Fatal(err)
	}
}
