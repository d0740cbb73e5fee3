package natsjs_test

import (
	"context"
	"log"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/walferry/walferry/consume/event"
	"github.com/walferry/walferry/consume/natsjs"
	"github.com/walferry/walferry/consume/subscribe"
)

func Example() {
	conn, err := nats.Connect(os.Getenv("NATS_URL"), nats.MaxReconnects(-1))
	if err != nil {
		log.Fatal(err)
	}
	defer conn.Close()
	js, err := jetstream.New(conn)
	if err != nil {
		log.Fatal(err)
	}
	handle := func(_ context.Context, m event.Message) error {
		log.Println("received", m.Headers["id"])
		return nil
	}
	cfg := subscribe.Config{Group: "billing", Topics: []string{"outbox.event.order"}, DeadLetters: "billing.dead-letters", Attempts: 20}
	cfg.Timeout = 10 * time.Second
	consumer, err := natsjs.New(cfg, handle, js)
	if err != nil {
		log.Fatal(err)
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	err = consumer.Run(ctx)
	if err != nil {
		log.Print(err)
	}
}
