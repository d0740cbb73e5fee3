package consume_test

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"os/signal"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/consume"
	"github.com/walferry/walferry/consume/subscribe"
)

// The examples need a broker. ../test/services runs them with one.
func TestMain(m *testing.M) {
	flag.Parse()
	if os.Getenv("WALFERRY_TEST_EXAMPLES") == "" {
		if err := flag.Set("test.skip", "^Example"); err != nil {
			panic(err)
		}
	}
	os.Exit(m.Run())
}

// A service that handles orders until it gets SIGTERM.
func ExampleConsumer_Run() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	handle := func(_ context.Context, r *kgo.Record) error {
		fmt.Printf("order %s: %s\n", r.Key, r.Value)
		stop() // only for this example
		return nil
	}
	cfg := consume.Config{Group: "billing", Topics: []string{"outbox.event.order"}, Timeout: 10 * time.Second}
	consumer, err := consume.New(cfg, handle, kgo.SeedBrokers(os.Getenv("KAFKA")))
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(consumer.Run(ctx))
	// Output:
	// order 42: {"total": "99.50"}
	// <nil>
}

// What cannot be parsed becomes a dead letter immediately. Other errors get ten attempts.
func ExampleHandler_permanent() {
	ctx, stop := context.WithCancel(context.Background())
	handle := func(_ context.Context, r *kgo.Record) error {
		defer stop()
		var order struct{ Total int }
		if err := json.Unmarshal(r.Value, &order); err != nil {
			return subscribe.Permanent(err)
		}
		return nil
	}
	cfg := consume.Config{Group: "reports", Topics: []string{"outbox.event.order"}, DeadLetters: "reports.dead-letters", Attempts: 10}
	cfg.Timeout = 10 * time.Second
	consumer, err := consume.New(cfg, handle, kgo.SeedBrokers(os.Getenv("KAFKA")))
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(consumer.Run(ctx))
	// Output: <nil>
}

// A service that says when it has time again.
func ExampleHandler_retryAfter() {
	handle := func(context.Context, *kgo.Record) error {
		return subscribe.RetryAfter(time.Minute, errors.New("the payment provider allows no more requests"))
	}
	fmt.Println(handle(context.Background(), nil))
	// Output: the payment provider allows no more requests
}

// A health check that complains about a record that has not been finished for five minutes.
func ExampleConsumer_Status() {
	handle := func(context.Context, *kgo.Record) error { return nil }
	cfg := consume.Config{Group: "billing", Topics: []string{"outbox.event.order"}, Timeout: 10 * time.Second}
	consumer, err := consume.New(cfg, handle)
	if err != nil {
		log.Fatal(err)
	}
	for _, p := range consumer.Status() {
		if b := p.Blocking; b != nil && time.Since(b.Since) > 5*time.Minute {
			log.Printf("%s/%d waits for the key %s since %v: %s", p.Topic, p.Partition, b.Key, b.Since, b.Error)
		}
	}
	fmt.Println(len(consumer.Status()))
	// Output: 0
}

// Is it the order 42 that blocks a partition?
func ExampleConsumer_Status_keyHash() {
	fmt.Println(subscribe.KeyHash([]byte("42")))
	// Output: 73475cb40a568e8d
}

// In a service, once is events.For(pool, "billing") of the package inbox, and the transaction is a pgx.Tx. docs/guides/go.md has that program.
func ExampleWithInbox() {
	type transaction struct{ eventID string }
	once := func(_ context.Context, id string, fn func(transaction) error) (bool, error) {
		return true, fn(transaction{id})
	}
	handle := consume.WithInbox(once, func(_ context.Context, tx transaction, r *kgo.Record) error {
		fmt.Printf("bill order %s in the transaction of event %s\n", r.Key, tx.eventID)
		return nil
	})
	fmt.Println(handle(context.Background(), &kgo.Record{Key: []byte("42"), Headers: []kgo.RecordHeader{{Key: "id", Value: []byte("7")}}}))
	// Output:
	// bill order 42 in the transaction of event 7#h99e243a60133c0a8
	// <nil>
}
