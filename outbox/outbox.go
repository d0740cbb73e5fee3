// Package outbox writes events in the transaction that changes the data. Either both are committed, or neither. walferry reads the events
// from Postgres and publishes them to the broker.
//
// Create a [Writer] when the service starts, and call [Writer.Check]. Then write events with the method for your driver:
//
//   - [Writer.Write] takes a transaction of pgx, and [Writer.Queue] takes a batch of pgx.
//   - [Writer.WriteSQL] takes a transaction of database/sql.
//   - [Writer.WriteTx] takes a transaction of GORM or sqlx. The repository has recipes for both in examples/orm.
//
// These methods give each event an ID, and reject an event that is invalid or too large for walferry. [Config] selects another table, other
// columns, text or binary payloads, or logical messages. In tests, the package outboxtest shows which events were written.
//
// Do not also publish an event yourself after the commit, because it could overtake older events with the same key.
//
// This package starts no goroutines, never retries, and never commits.
package outbox

import (
	"context"
	"database/sql"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"
)

// Event is what a consumer gets as a Kafka record.
type Event struct {
	// ID becomes the record's header id, by which consumers recognize duplicates. If it is zero, the event gets a [NewID].
	//
	// Set it if you may run the transaction again, for example after the connection broke during COMMIT. If the first attempt was
	// committed after all, the outbox table rejects the second one with SQLSTATE 23505 (unique_violation). Logical messages are not
	// compared: there, consumers recognize the duplicate.
	ID ID

	// AggregateType names the topic: order becomes outbox.event.order. At most 255 characters.
	AggregateType string

	// AggregateID is the record's key, at most 255 characters. Events with the same topic and key arrive in the order in which their
	// transactions commit, and within a transaction in the order in which they were written. IDs and time stamps do not have that order.
	AggregateID string

	// Type says what happened, for example OrderPlaced. At most 255 characters. Consumers get it if walferry's option headers says so.
	Type string

	// Payload is the record's value, published as it is: JSON, unless [Config.Binary] or [Config.Text] is set. nil is a tombstone: Kafka deletes the
	// key from a compacted topic. Payload is not modified, and is free for other use when the call returns.
	Payload []byte

	// Headers are values for the columns in [Config.Headers], by the column's name. Another name is an error.
	Headers map[string]string
}

// Config says where a [Writer] writes events. The zero value is right for the table that `walferry init` creates. Where an option of
// walferry.yaml is named, both must agree.
type Config struct {
	// Table is databases.outbox.table: schema.table, with or without the quotes of SQL. A name without a schema is in public. Empty: public.outbox.
	Table string

	// Columns is databases.outbox.columns: the names of id, aggregatetype, aggregateid, type and payload, where they differ. "" says that
	// there is no such column, so events need no value for it. Columns with other roles belong in Headers.
	Columns map[string]string

	// AllowNullKey is allow_null_key: an event without an AggregateID is written with NULL, and has no key and no order.
	AllowNullKey bool

	// MessagePrefix is databases.messages.prefix. If it is set, events are transactional logical messages
	// (pg_logical_emit_message), and there is no table: nothing to delete, but also nothing for walferry recover to read. The events
	// of one call share one message, up to 1 MiB. That costs Postgres much less than a call for each.
	MessagePrefix string

	// Headers are further columns, for walferry's options headers, columns and topic: for example traceparent, tenant or version. They
	// may have any type except an array, and values are in Postgres' text form. Of logical messages they are members.
	Headers []string

	// FromContext returns values for Headers that the context of a call has, such as the trace. What is not in Headers is ignored, and
	// [Event.Headers] win. With OpenTelemetry:
	//
	//	FromContext: func(ctx context.Context) map[string]string {
	//		carrier := propagation.MapCarrier{}
	//		otel.GetTextMapPropagator().Inject(ctx, carrier)
	//		return carrier
	//	}
	FromContext func(context.Context) map[string]string

	// Binary says that payloads are any bytes, for example Protobuf. In a table, the column payload must then be of type bytea.
	Binary bool

	// Text says that payloads are any text, for example XML. In a table, the column payload must then be of type text.
	Text bool

	// Format is walferry's option format, if it is envelope, cloudevents_binary or cloudevents_structured. Only MaxRecord needs it.
	Format string

	// Topic is walferry's option topic. Empty: outbox.event.{aggregatetype}.
	Topic string

	// Sink is where walferry publishes: kafka, nats, rabbitmq, webhook, sqs, sns or file. It decides which topic names are legal. Empty: kafka.
	Sink string

	// MaxRecord is kafka.max_record: how many bytes key, payload, ID, type and headers may have together. 0: 1,044,480 (1020 KiB).
	//
	// Write counts what a jsonb payload and Format add. It cannot count a debezium block, a schema ID, columns that it does not write, or
	// the spaces that a jsonb column in Headers adds: lower MaxRecord by those. With claim checks, raise it.
	MaxRecord int

	// Slot and Publication are databases.slot and databases.publication. Only [Writer.Check] uses them. Empty: any, so set them if
	// the database has other readers of its WAL.
	Slot, Publication string
}

// Writer writes events. Any number of goroutines may use it.
type Writer struct {
	cfg                 Config
	schema, table       string   // empty with logical messages
	columns             []string // of the table, or members of a message: the roles, and then Headers. "": there is none
	topic               []part
	one, many, measured string // statements, see statement
}

// New returns a Writer. It does not connect to anything. An error names the field of cfg that is wrong.
func New(cfg Config) (*Writer, error) {
	if cfg.Topic == "" {
		cfg.Topic = "outbox.event.{aggregatetype}"
	}
	if cfg.MaxRecord == 0 {
		cfg.MaxRecord = 1020 << 10
	}
	w := &Writer{cfg: cfg}
	if err := w.layOut(); err != nil {
		return nil, fmt.Errorf("outbox: %w", err)
	}
	if cfg.MessagePrefix != "" {
		if cfg.Table != "" {
			return nil, errors.New("outbox: Config.MessagePrefix excludes Table")
		}
		w.one = "SELECT pg_catalog.pg_logical_emit_message(true, $1::text, $2::bytea)"
		w.many = "SELECT count(pg_catalog.pg_logical_emit_message(true, p, m)) FROM unnest($1::text[], $2::bytea[]) AS e(p, m)"
		return w, nil
	}
	w.inserts()
	return w, nil
}

// Write writes the events in the transaction, with one statement. If it returns an error, roll back.
//
// Write checks the events before it sends any. An error names the field that is wrong, and never has the data itself.
func (w *Writer) Write(ctx context.Context, tx pgx.Tx, events ...Event) error {
	return w.write(ctx, tx, events, func(query string, args []any) error {
		_, err := tx.Exec(ctx, query, args...)
		return err
	})
}

// WriteSQL is [Writer.Write] for database/sql, with pgx's driver or lib/pq.
func (w *Writer) WriteSQL(ctx context.Context, tx *sql.Tx, events ...Event) error {
	return w.WriteTx(ctx, tx, events...)
}

// SQLTx is a transaction of database/sql, or of a library that builds on it. A pool is none, because it has no Commit.
type SQLTx interface {
	ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
	Commit() error
}

// WriteTx is [Writer.Write] for libraries such as sqlx. With GORM, the transaction is tx.Statement.ConnPool.(outbox.SQLTx).
func (w *Writer) WriteTx(ctx context.Context, tx SQLTx, events ...Event) error {
	return w.write(ctx, tx, events, func(query string, args []any) error {
		_, err := tx.ExecContext(ctx, query, args...)
		return err
	})
}

// Queue adds the events to a batch, as one statement with one result, so that they need no round trip of their own. An error is about the
// events, and then nothing was added. Errors of Postgres come with the results of the batch.
//
// Postgres runs a batch as one transaction, even if it is sent outside of one. So put the change of the data into the same batch.
func (w *Writer) Queue(ctx context.Context, batch *pgx.Batch, events ...Event) error {
	return w.write(ctx, batch, events, func(query string, args []any) error {
		batch.Queue(query, args...)
		return nil
	})
}

func (w *Writer) write(ctx context.Context, tx any, events []Event, exec func(query string, args []any) error) error {
	if len(events) == 0 {
		return nil
	}
	rows, err := w.rows(ctx, events)
	if err == nil {
		err = exec(w.statement(rows))
	}
	if err != nil {
		return fmt.Errorf("outbox: write events: %w%s", redact(err), w.remedy(err))
	}
	if recorder, ok := tx.(interface{ RecordEvent(Record) }); ok { // an outboxtest.Tx
		for _, row := range rows {
			recorder.RecordEvent(w.record(row))
		}
	}
	return nil
}
