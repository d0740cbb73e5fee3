package service

import (
	"context"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/twmb/franz-go/pkg/kgo"
	"go.opentelemetry.io/otel/trace"

	"github.com/walferry/walferry/consume"
	"github.com/walferry/walferry/consume/event"
	"github.com/walferry/walferry/consume/telemetry/traces"
	"github.com/walferry/walferry/examples/shop/message"
)

// Handler handles a message. Its changes, the messages that it sends and the inbox row are committed together.
type Handler func(ctx context.Context, tx Tx, m message.Message) error

// Step is a local transaction of a saga. It returns the event that says what has happened. Steps are idempotent.
type Step func(ctx context.Context, tx Tx, o message.Order) (message.Type, error)

// Reply returns a handler that runs the step, and sends its event.
func Reply(step Step) Handler {
	return func(ctx context.Context, tx Tx, m message.Message) error {
		reply, err := step(ctx, tx, m.Order)
		if err != nil {
			return err
		}
		return tx.Send(ctx, m.Order, reply)
	}
}

// On sets the handler for a type of message. The inbox skips duplicates.
func (s *Service) On(t message.Type, handle Handler) {
	s.on(t, consume.Once(s.inbox.For(s.DB, s.Name), func(ctx context.Context, tx pgx.Tx, _ event.Event, m message.Message) error {
		return handle(ctx, Tx{tx, s}, m)
	}))
}

// OnExternal sets a handler that calls another system. It runs outside of a transaction, so a slow call holds no locks.
// It also runs for duplicates, so the call must be idempotent. The inbox only records that the message was handled.
func (s *Service) OnExternal(t message.Type, call func(context.Context, message.Order) error) {
	s.on(t, func(ctx context.Context, e event.Event, m message.Message) error {
		if err := call(ctx, m.Order); err != nil {
			return err
		}
		_, err := s.inbox.Handle(ctx, s.DB, s.Name, e.ID, func(pgx.Tx) error { return nil })
		return err
	})
}

func (s *Service) on(t message.Type, handle func(context.Context, event.Event, message.Message) error) {
	var router consume.Router // one for each type, so that a test can replace a handler
	router.On(string(t), consume.JSON(handle))
	s.Handlers[t] = router.Handle
}

// Consume handles records until ctx ends. One that cannot be read becomes a dead letter. Others are retried without a limit, as a saga needs.
func (s *Service) Consume(ctx context.Context) error {
	host, err := os.Hostname()
	if err != nil {
		return fmt.Errorf("name this instance: %w", err)
	}
	// With a static member ID, a restarted process gets its partitions back without waiting for the session timeout.
	consumer, err := consume.New(consume.Config{
		Group: s.Name, Topics: Topics(), DeadLetters: DeadLetters, Concurrency: 16, MaxBackoff: 2 * time.Second, Timeout: 30 * time.Second,
		Hooks: []consume.Hooks{traces.Hooks(nil), s.consumed.Hooks()},
	}, s.Handle, kgo.SeedBrokers(s.Brokers...), kgo.InstanceID(host+"-"+strings.ReplaceAll(s.Addrs[s.Name], ":", "-")))
	if err != nil {
		return err
	}
	s.consumed.Watch(s.Name, consumer)
	return consumer.Run(ctx)
}

// Handle passes a record to its handler. A type without a handler is for other services.
func (s *Service) Handle(ctx context.Context, r *kgo.Record) error {
	name := consume.Message(r).Headers["type"]
	if handle, ok := s.Handlers[message.Type(name)]; ok {
		trace.SpanFromContext(ctx).SetName(name)
		return handle(ctx, r)
	}
	return new(consume.Router).Handle(ctx, r) // skips it, unless it has no type
}
