package service

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/twmb/franz-go/pkg/kgo"
	"go.opentelemetry.io/otel/trace"

	"github.com/walferry/walferry/consume"
	"github.com/walferry/walferry/examples/shop/message"
)

// Handler handles a message. Its changes, the messages that it sends and the inbox row are committed together.
type Handler func(ctx context.Context, tx Tx, m message.Message) error

// Step is a local transaction of a saga. It returns the event that says what has happened. Steps are idempotent.
type Step func(ctx context.Context, tx Tx, o message.Order) (message.Type, error)

// Reply returns a handler that runs the step, and sends its event.
func Reply(step Step) Handler {
	return func(ctx context.Context, tx Tx, m message.Message) error {
		event, err := step(ctx, tx, m.Order)
		if err != nil {
			return err
		}
		return tx.Send(ctx, m.Order, event)
	}
}

// On sets the handler for a type of message. The inbox skips duplicates.
func (s *Service) On(t message.Type, handle Handler) {
	s.Handlers[t] = consume.WithInbox(s.inbox.For(s.DB, s.Name), func(ctx context.Context, tx pgx.Tx, r *kgo.Record) error {
		m, err := decode(r)
		if err != nil {
			return err
		}
		return handle(ctx, Tx{tx, s}, m)
	})
}

// OnExternal sets a handler that calls another system. It runs outside of a transaction, so a slow call holds no locks.
// It also runs for duplicates, so the call must be idempotent. The inbox only records that the message was handled.
func (s *Service) OnExternal(t message.Type, call func(context.Context, message.Order) error) {
	s.Handlers[t] = func(ctx context.Context, r *kgo.Record) error {
		m, err := decode(r)
		if err != nil {
			return err
		}
		if err := call(ctx, m.Order); err != nil {
			return err
		}
		_, err = s.inbox.Handle(ctx, s.DB, s.Name, header(r, "id"), func(pgx.Tx) error { return nil })
		return err
	}
}

// Consume handles records until ctx ends. A record that fails is retried without a limit, and only its key waits.
func (s *Service) Consume(ctx context.Context) error {
	host, err := os.Hostname()
	if err != nil {
		return fmt.Errorf("name this instance: %w", err)
	}
	consumer, err := consume.New(
		consume.Config{Group: s.Name, Topics: Topics(), Concurrency: 16, MaxBackoff: 2 * time.Second, Timeout: 30 * time.Second},
		s.Handle,
		kgo.SeedBrokers(s.Brokers...),
		// With a static member ID, a restarted process gets its partitions back without waiting for the session timeout.
		kgo.InstanceID(host+"-"+strings.ReplaceAll(s.Addrs[s.Name], ":", "-")),
	)
	if err != nil {
		return err
	}
	return consumer.Run(ctx)
}

// Handle passes a record to its handler, in the sender's trace. A type without a handler is for other services.
func (s *Service) Handle(ctx context.Context, r *kgo.Record) error {
	name := header(r, "type")
	handle, ok := s.Handlers[message.Type(name)]
	if !ok {
		return nil
	}
	ctx, end := s.observe(WithTraceparent(ctx, header(r, traceparent)), name, trace.SpanKindConsumer)
	return end(handle(ctx, r))
}

func decode(r *kgo.Record) (m message.Message, err error) {
	if json.Unmarshal(r.Value, &m) != nil { // its error may quote the payload
		return m, errors.New("the record is not a message of the shop: check who writes to this topic")
	}
	return m, nil
}

func header(r *kgo.Record, key string) string {
	for _, h := range r.Headers {
		if h.Key == key {
			return string(h.Value)
		}
	}
	return ""
}
