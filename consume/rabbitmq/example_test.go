package rabbitmq_test

import (
	"context"
	"log"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/walferry/walferry/consume/event"
	"github.com/walferry/walferry/consume/rabbitmq"
	"github.com/walferry/walferry/consume/subscribe"
)

func Example() {
	handle := func(_ context.Context, m event.Message) error {
		log.Println("received", m.Headers["id"])
		return nil
	}
	cfg := subscribe.Config{Group: "billing", Topics: []string{"outbox.event.order"}, DeadLetters: "billing.dead-letters", Attempts: 20}
	cfg.Timeout = 10 * time.Second
	consumer, err := rabbitmq.New(cfg, handle, rabbitmq.Options{URL: os.Getenv("AMQP_URL")})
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
