package service

import (
	"context"
	"net/http"
	"time"

	"github.com/jackc/pgx/v5"
	"go.opentelemetry.io/otel/trace"

	"github.com/walferry/walferry/consume/event"
	"github.com/walferry/walferry/consume/subscribe"
	"github.com/walferry/walferry/consume/telemetry/oteltraces"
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
	s.on(t, subscribe.Once(s.inbox.For(s.DB, s.Name), func(ctx context.Context, tx pgx.Tx, _ event.Event, m message.Message) error {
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
	var router subscribe.Router // one for each type, so that a test can replace a handler
	router.On(string(t), subscribe.JSON(handle))
	s.Handlers[t] = router.Handle
}

// consumer returns the consumer of the service, and adds it to /metrics and /readyz. A message that cannot be read becomes a dead letter.
// Others are retried without a limit, as a saga needs.
func (s *Service) consumer() (subscribe.Consumer, error) {
	consumer, err := s.newConsumer(subscribe.Config{
		Group: s.Name, Topics: Topics(), DeadLetters: DeadLetters, Concurrency: 16, MaxBackoff: 2 * time.Second, Timeout: 30 * time.Second,
		Hooks: []subscribe.Hooks{oteltraces.Hooks(nil), s.consumed.Hooks()},
	})
	if err != nil {
		return nil, err
	}
	s.consumed.Watch(s.Name, consumer)
	s.Mux.HandleFunc("GET /readyz", func(w http.ResponseWriter, _ *http.Request) {
		if err := consumer.Ready(); err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
		}
	})
	return consumer, nil
}

// Handle passes a message to its handler. A type without a handler is for other services.
func (s *Service) Handle(ctx context.Context, m event.Message) error {
	name := m.Headers["type"]
	if handle, ok := s.Handlers[message.Type(name)]; ok {
		trace.SpanFromContext(ctx).SetName(name)
		return handle(ctx, m)
	}
	return new(subscribe.Router).Handle(ctx, m) // skips it, unless it has no type
}
