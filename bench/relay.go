package main

import (
	"context"
	"errors"
	"flag"
	"strconv"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	watermillsql "github.com/ThreeDotsLabs/watermill-sql/v4/pkg/sql"
	"github.com/ThreeDotsLabs/watermill/components/forwarder"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5"
	"github.com/twmb/franz-go/pkg/kgo"

	kafkasink "github.com/walferry/walferry/sink/kafka"
)

// relayInterval is walferry's default.
const relayInterval = 100 * time.Millisecond

// relay is the subcommand "relay": what people poll an outbox with instead of walferry. It runs until it is stopped.
func relay(ctx context.Context, args []string) error {
	flags := flag.NewFlagSet("relay", flag.ExitOnError)
	way := flags.String("way", usualLoop, "loop or watermill")
	dsn := flags.String("dsn", "", "connection string")
	table := flags.String("table", "", "table with the events")
	broker := flags.String("broker", "", "seed broker")
	topic := flags.String("topic", "", "topic")
	_ = flags.Parse(args) // it exits
	client, err := kgo.NewClient(kgo.SeedBrokers(*broker), kgo.DefaultProduceTopic(*topic), kafkasink.LZ4(), kgo.ProducerLinger(0))
	if err != nil {
		return err
	}
	defer client.Close()
	conn, err := pgx.Connect(ctx, *dsn)
	if err != nil {
		return err
	}
	defer conn.Close(context.WithoutCancel(ctx)) //nolint:errcheck // the process ends
	if *way == watermillForwarder {
		return forward(ctx, conn, *table, client)
	}
	return poll(ctx, relayInterval, func() (bool, error) {
		for {
			if rows, err := relayBatch(ctx, conn, *table, client); rows == 0 || err != nil {
				return false, err
			}
		}
	})
}

// relayBatch is one turn of the usual loop: it reads 100 rows, and publishes and marks them one by one.
func relayBatch(ctx context.Context, conn *pgx.Conn, table string, client *kgo.Client) (int, error) {
	type row struct {
		ID           int64
		Key, Payload []byte
	}
	result, _ := conn.Query(ctx, "SELECT id, aggregateid, payload FROM "+table+" WHERE status = 'pending' ORDER BY id LIMIT 100")
	rows, err := pgx.CollectRows(result, pgx.RowToStructByPos[row])
	if err != nil {
		return 0, err
	}
	for _, r := range rows {
		record := &kgo.Record{Key: r.Key, Value: r.Payload, Headers: []kgo.RecordHeader{{Key: "id", Value: strconv.AppendInt(nil, r.ID, 10)}}}
		if err := client.ProduceSync(ctx, record).FirstErr(); err != nil {
			return 0, err
		}
		if _, err := conn.Exec(ctx, "UPDATE "+table+" SET status = 'sent' WHERE id = $1", r.ID); err != nil {
			return 0, err
		}
	}
	return len(rows), nil
}

// watermillTable is that of Watermill's PostgreSQLQueueSchema, with the envelopes of its forwarder. Watermill does not create the second index.
const watermillTable = `
CREATE TABLE {table} ("offset" serial PRIMARY KEY, uuid varchar(36) NOT NULL, payload json, metadata json,
	acked boolean NOT NULL DEFAULT false, created_at timestamptz NOT NULL DEFAULT now());
INSERT INTO {table} (uuid, payload, metadata)
	SELECT id, json_build_object('destination_topic', '{topic}', 'uuid', id, 'metadata', json_build_object('key', aggregateid),
		'payload', translate(encode(convert_to(payload::text, 'UTF8'), 'base64'), E'\n', '')), '{}' FROM outbox LIMIT {events};
CREATE INDEX ON {table} ("offset") WHERE acked = false`

// forward runs Watermill's forwarder on its SQL subscriber, which marks each batch of 100 rows with one statement.
func forward(ctx context.Context, conn *pgx.Conn, table string, client *kgo.Client) error {
	name, log := func(string) string { return table }, watermill.NopLogger{}
	subscriber, err := watermillsql.NewSubscriber(watermillsql.BeginnerFromPgx(conn), watermillsql.SubscriberConfig{
		PollInterval:   relayInterval,
		SchemaAdapter:  watermillsql.PostgreSQLQueueSchema{GenerateMessagesTableName: name},
		OffsetsAdapter: watermillsql.PostgreSQLQueueOffsetsAdapter{GenerateMessagesTableName: name},
	}, log)
	if err != nil {
		return err
	}
	f, err := forwarder.NewForwarder(subscriber, syncPublisher{client}, log, forwarder.Config{})
	if err != nil {
		return err
	}
	return errors.Join(f.Run(ctx), f.Close())
}

// syncPublisher is a publisher for Watermill with the Kafka client of all other contestants.
type syncPublisher struct{ client *kgo.Client }

func (p syncPublisher) Publish(topic string, messages ...*message.Message) error {
	for _, m := range messages {
		record := &kgo.Record{Topic: topic, Key: []byte(m.Metadata["key"]), Value: m.Payload, Headers: []kgo.RecordHeader{{Key: "id", Value: []byte(m.UUID)}}}
		if err := p.client.ProduceSync(m.Context(), record).FirstErr(); err != nil {
			return err
		}
	}
	return nil
}

func (syncPublisher) Close() error { return nil }
