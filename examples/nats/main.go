// Nats consumes the events that walferry publishes to JetStream, and appends each one to a table: once, and in order.
//
//	DSN=postgres://localhost/shop NATS_URL=nats://127.0.0.1:4222 go run .
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/walferry/walferry/inbox"
)

const (
	name        = "history" // of the consumer, for JetStream and for the inbox
	deadLetters = "history_dead_letters"
	deliveries  = 5
	firstDelay  = 100 * time.Millisecond
)

// ackWait is how long a message waits for a consumer that has crashed.
var ackWait = 10 * time.Second

// In a real service these tables come from migrations.
var schema = inbox.Inbox{}.Schema() + `;
	CREATE TABLE IF NOT EXISTS history (n bigint GENERATED ALWAYS AS IDENTITY, event jsonb CHECK (jsonb_typeof(event) = 'object'))`

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM) //nolint:forbidigo // the first context of a program
	defer stop()
	if err := run(ctx); ctx.Err() == nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context) error {
	db, err := pgxpool.New(ctx, os.Getenv("DSN"))
	if err != nil {
		return err
	}
	defer db.Close()
	if _, err := db.Exec(ctx, schema); err != nil {
		return err
	}
	conn, err := nats.Connect(os.Getenv("NATS_URL"), nats.MaxReconnects(-1))
	if err != nil {
		return err
	}
	defer conn.Close()
	js, err := jetstream.New(conn)
	if err != nil {
		return err
	}
	// In a cluster, give it three replicas.
	if _, err := js.CreateStream(ctx, jetstream.StreamConfig{Name: deadLetters, Subjects: []string{deadLetters + ".>"}}); err != nil {
		return err
	}
	// With one pending message, a retry keeps the order. Deliveries have no limit here: JetStream would give a message up without keeping it anywhere.
	consumer, err := js.CreateOrUpdateConsumer(ctx, "walferry", jetstream.ConsumerConfig{
		Durable: name, FilterSubject: "outbox.event.>", AckPolicy: jetstream.AckExplicitPolicy, AckWait: ackWait, MaxAckPending: 1,
	})
	if err != nil {
		return err
	}
	messages, err := consumer.Messages()
	if err != nil {
		return err
	}
	defer messages.Stop()
	for {
		m, err := messages.Next(jetstream.NextContext(ctx))
		if err == nil {
			err = settle(ctx, js, m, handle(ctx, db, m))
		}
		if ctx.Err() != nil || errors.Is(err, jetstream.ErrMsgIteratorClosed) || errors.Is(err, jetstream.ErrConsumerDeleted) {
			return err
		}
		if err != nil {
			log.Print(err) // a message that was not settled comes again
		}
	}
}

// handle applies an event, unless the inbox has its id. It waits while the database is away, so that an outage uses up no deliveries.
func handle(ctx context.Context, db *pgxpool.Pool, m jetstream.Msg) error {
	for {
		_, err := inbox.Inbox{}.Handle(ctx, db, name, m.Headers().Get("id"), func(tx pgx.Tx) error {
			_, err := tx.Exec(ctx, "INSERT INTO history (event) VALUES ($1)", string(m.Data()))
			return err
		})
		var away interface{ Unavailable() bool }
		if !errors.As(err, &away) || !away.Unavailable() {
			return err
		}
		log.Print(errors.Join(err, m.InProgress()))
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(time.Second):
		}
	}
}

// settle acknowledges a message, asks for it again, or makes it a dead letter.
func settle(ctx context.Context, js jetstream.JetStream, m jetstream.Msg, failure error) error {
	if failure == nil {
		return m.Ack() // only after the commit
	}
	meta, err := m.Metadata()
	if err != nil || ctx.Err() != nil {
		return errors.Join(err, failure)
	}
	log.Printf("delivery %d of message %d: %v", meta.NumDelivered, meta.Sequence.Stream, failure)
	if meta.NumDelivered < deliveries {
		return m.NakWithDelay(firstDelay << (meta.NumDelivered - 1))
	}
	// The letter keeps the message's Nats-Msg-Id, so after a crash between these two steps its stream drops the second copy.
	letter := &nats.Msg{Subject: deadLetters + "." + m.Subject(), Header: m.Headers(), Data: m.Data()}
	if _, err := js.PublishMsg(ctx, letter); err != nil {
		return fmt.Errorf("store a dead letter: %w", err)
	}
	return m.Term()
}
