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
	way := flags.String("way", usualLoop, "loop, batch_loop or watermill")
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
	switch *way {
	case watermillForwarder:
		return forward(ctx, conn, *table, client)
	case batchLoop:
		return relayInBatches(ctx, conn, *table, client)
	}
	return poll(ctx, relayInterval, func() (bool, error) {
		for {
			if rows, err := relayBatch(ctx, conn, *table, client); rows == 0 || err != nil {
				return false, err
			}
		}
	})
}

// pendingRow is an event in a statusTable.
type pendingRow struct {
	ID           int64
	Key, Payload []byte
}

func (r pendingRow) record() *kgo.Record {
	return &kgo.Record{Key: r.Key, Value: r.Payload, Headers: []kgo.RecordHeader{{Key: "id", Value: strconv.AppendInt(nil, r.ID, 10)}}}
}

func pendingRows(ctx context.Context, conn *pgx.Conn, table string, limit int) ([]pendingRow, error) {
	result, _ := conn.Query(ctx, "SELECT id, aggregateid, payload FROM "+table+" WHERE status = 'pending' ORDER BY id LIMIT "+strconv.Itoa(limit))
	return pgx.CollectRows(result, pgx.RowToStructByPos[pendingRow])
}

// loopBatch is walferry's default.
const loopBatch = 1000

// relayInBatches is the batch loop. Like walferry, it counts the interval from the start of a turn, and does not wait after a full batch.
func relayInBatches(ctx context.Context, conn *pgx.Conn, table string, client *kgo.Client) error {
	for {
		next := time.Now().Add(relayInterval)
		rows, err := relayTogether(ctx, conn, table, client)
		if err == nil && rows < loopBatch {
			err = wait(ctx, time.Until(next))
		}
		if err != nil {
			return err
		}
	}
}

// relayTogether is one turn of the batch loop: it reads a batch of rows, publishes them together, and marks them with one statement.
func relayTogether(ctx context.Context, conn *pgx.Conn, table string, client *kgo.Client) (int, error) {
	rows, err := pendingRows(ctx, conn, table, loopBatch)
	if len(rows) == 0 || err != nil {
		return 0, err
	}
	ids := make([]int64, len(rows))
	records := make([]*kgo.Record, len(rows))
	for i, r := range rows {
		ids[i] = r.ID
		records[i] = r.record()
	}
	if err := client.ProduceSync(ctx, records...).FirstErr(); err != nil {
		return 0, err
	}
	_, err = conn.Exec(ctx, "UPDATE "+table+" SET status = 'sent' WHERE id = ANY($1)", ids)
	return len(rows), err
}

// relayBatch is one turn of the usual loop: it reads 100 rows, and publishes and marks them one by one.
func relayBatch(ctx context.Context, conn *pgx.Conn, table string, client *kgo.Client) (int, error) {
	rows, err := pendingRows(ctx, conn, table, 100)
	if err != nil {
		return 0, err
	}
	for _, r := range rows {
		if err := client.ProduceSync(ctx, r.record()).FirstErr(); err != nil {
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
