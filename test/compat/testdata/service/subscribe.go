package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/walferry/walferry/consume/event"
	"github.com/walferry/walferry/consume/natsjs"
	"github.com/walferry/walferry/consume/rabbitmq"
	"github.com/walferry/walferry/consume/subscribe"
)

const commitInterval = 50 * time.Millisecond

// newConsumer chooses the broker by its URL.
func newConsumer(cfg subscribe.Config, handle subscribe.Handler, url string) subscribe.Consumer {
	cfg.CommitInterval = commitInterval
	if strings.HasPrefix(url, "amqp:") {
		return must(rabbitmq.New(cfg, handle, rabbitmq.Options{URL: url}))
	}
	js := must(jetstream.New(must(nats.Connect(url))))
	return must(natsjs.New(cfg, handle, js))
}

// subscribeToEvents has the arguments URL [topic=TOPIC] [wait=ID] [refuse=ID] [crash=ID], and prints
// the other events.
func subscribeToEvents(ctx context.Context, args []string) {
	handle := func(_ context.Context, m event.Message) error {
		id := m.Headers["id"]
		switch {
		case slices.Contains(args, "wait="+id):
			return subscribe.Unavailable(errors.New("not now"))
		case slices.Contains(args, "refuse="+id):
			return subscribe.Permanent(errors.New("no such customer"))
		case slices.Contains(args, "crash="+id):
			<-time.After(6 * commitInterval) // so that the broker has the note of this instance
			os.Exit(3)
		}
		fmt.Printf("%s %s %s\n", m.Topic, m.Key, m.Value)
		return nil
	}
	cfg := subscribe.Config{Group: "billing", Topics: []string{"shop.events"}, Attempts: 2, DeadLetters: "billing.dead"}
	for _, arg := range args {
		if topic, ok := strings.CutPrefix(arg, "topic="); ok {
			cfg.Topics = []string{topic}
		}
	}
	consumer := newConsumer(cfg, handle, args[0])
	go func() {
		for consumer.Ready() != nil {
			<-time.After(commitInterval)
		}
		fmt.Fprintln(os.Stderr, "the service is ready")
	}()
	check(consumer.Run(ctx))
}
