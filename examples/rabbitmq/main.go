// Command rabbitmq consumes walferry's events from RabbitMQ, and records each once, in the order of its key.
package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/walferry/walferry/inbox"
)

const (
	exchange, routingKey = "walferry", "outbox.event.order"
	queue, deadLetters   = "history", "history.dead-letters"
	prefetch, attempts   = 100, 5

	schema = `CREATE TABLE IF NOT EXISTS history (
		n        bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
		order_id text  NOT NULL,
		type     text  NOT NULL,
		event    jsonb NOT NULL CHECK (jsonb_typeof(event) = 'object'))`
)

// record is the effect of an event. Put yours here.
func record(ctx context.Context, tx pgx.Tx, d *amqp.Delivery) error {
	_, err := tx.Exec(ctx, "INSERT INTO history (order_id, type, event) VALUES ($1, $2, $3)", d.Headers["walferry-key"], d.Type, string(d.Body))
	return err
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM) //nolint:forbidigo // the first context
	err := run(ctx, os.Getenv("DSN"), os.Getenv("AMQP_URL"))
	if stop(); err != nil {
		slog.Error("cannot start", "error", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, dsn, url string) error {
	if _, err := amqp.ParseURI(url); err != nil { // the error may show the password
		return errors.New("AMQP_URL must be such as amqp://USER:PASSWORD@HOST:5672/VHOST")
	}
	db, err := pgxpool.New(ctx, dsn)
	if err != nil {
		return err
	}
	defer db.Close()
	if _, err := db.Exec(ctx, schema+";"+inbox.Inbox{}.Schema()); err != nil {
		return err
	}
	for ; ctx.Err() == nil; pause(ctx, time.Second) {
		if err := consume(ctx, db, url); ctx.Err() == nil {
			slog.Warn("connecting again", "error", err)
		}
	}
	return nil
}

// consume handles messages until the connection or ctx ends. RabbitMQ then puts those that are not acknowledged back into the queue.
func consume(ctx context.Context, db *pgxpool.Pool, url string) error {
	conn, err := amqp.Dial(url)
	if err != nil {
		return err
	}
	defer conn.Close() //nolint:errcheck // a lost acknowledgement only causes a duplicate
	channel, err := conn.Channel()
	if err != nil {
		return err
	}
	if err := cmp.Or(declare(conn, channel), channel.Qos(prefetch, 0, false)); err != nil {
		return err
	}
	deliveries, err := channel.ConsumeWithContext(ctx, queue, "", false, false, false, false, nil)
	if err != nil {
		return err
	}
	slog.Info("consuming", "queue", queue)
	for d := range deliveries {
		switch err = handle(ctx, db, &d); {
		case ctx.Err() != nil:
			return ctx.Err()
		case err == nil:
			err = d.Ack(false) // only after the commit
		default:
			slog.Error("dead letter", "id", d.MessageId, "error", err)
			err = d.Reject(false)
		}
		if err != nil {
			return err
		}
	}
	return errors.New("RabbitMQ has ended the delivery")
}

// handle retries in place, so that later events do not overtake. While the database is away, no attempt counts.
func handle(ctx context.Context, db *pgxpool.Pool, d *amqp.Delivery) error {
	for failed := 0; ; pause(ctx, 100*time.Millisecond<<failed) {
		_, err := inbox.Inbox{}.Handle(ctx, db, queue, d.MessageId, func(tx pgx.Tx) error { return record(ctx, tx, d) })
		var database interface{ Unavailable() bool }
		if !errors.As(err, &database) || !database.Unavailable() {
			failed++
		}
		if err == nil || failed == attempts || ctx.Err() != nil {
			return err
		}
	}
}

// declare creates the queues and the binding. `walferry init` creates the exchange.
func declare(conn *amqp.Connection, channel *amqp.Channel) error {
	queues := map[string]amqp.Table{deadLetters: {}, queue: {
		"x-single-active-consumer": true, // a second instance waits: two would not keep the order
		"x-dead-letter-exchange":   "", "x-dead-letter-routing-key": deadLetters,
		"x-dead-letter-strategy": "at-least-once", "x-overflow": "reject-publish", // the first needs the second
	}}
	for name, args := range queues {
		args["x-queue-type"] = "quorum"
		// Since RabbitMQ 4, a message is given up after 20 redeliveries. Each restart counts for all that are prefetched, so turn that off.
		if !strings.HasPrefix(fmt.Sprint(conn.Properties["version"]), "3.") {
			args["x-delivery-limit"] = -1
		}
		if _, err := channel.QueueDeclare(name, true, false, false, false, args); err != nil {
			return err
		}
	}
	return channel.QueueBind(queue, routingKey, exchange, false, nil)
}

func pause(ctx context.Context, d time.Duration) {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
}
