package outbox

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
)

// Record is an event as walferry publishes it in the default format, if its option headers has eventType for the type, and each of
// [Config.Headers] under its own name. It is for tests, and is the same type as consumetest.Record.
type Record = struct {
	Topic      string
	Key, Value []byte
	Headers    map[string]string
}

// Record checks an event like [Writer.Write], and returns its record.
func (w *Writer) Record(ctx context.Context, event Event) (Record, error) {
	rows, err := w.rows(ctx, []Event{event})
	if err != nil {
		return Record{}, fmt.Errorf("outbox: %w", err)
	}
	return w.record(rows[0]), nil
}

// Records returns all events that db sees in the table, for a test. They are in the order in which their transactions and statements
// began to write. db may be an open transaction.
func (w *Writer) Records(ctx context.Context, db Querier) (records []Record, err error) {
	if w.table == "" {
		return nil, fmt.Errorf("outbox: logical messages with the prefix %q are in no table: use outboxtest.Tx", w.cfg.MessagePrefix)
	}
	fields := make([]string, len(w.columns))
	for i, column := range w.columns {
		fields[i] = (pgx.Identifier{column}).Sanitize()
		if column == "" {
			fields[i] = "NULL"
		} else if i != rolePayload || !w.cfg.Binary {
			fields[i] = "convert_to(" + fields[i] + "::text, 'UTF8')"
		}
	}
	var values pgtype.FlatArray[[]byte]
	query := "SELECT array_agg(ARRAY[" + strings.Join(fields, ", ") + "] ORDER BY age(xmin) DESC, cmin::text::bigint, ctid) FROM " + w.name("")
	if err := db.QueryRow(ctx, query).Scan(&values); err != nil {
		return nil, fmt.Errorf("outbox: read the events: %w", err)
	}
	for event := range slices.Chunk(values, len(fields)) {
		row := make([]any, len(event))
		for i, value := range event {
			if value != nil {
				row[i] = string(value)
			}
		}
		records = append(records, w.record(row))
	}
	return records, nil
}

func (w *Writer) record(row []any) Record {
	r := Record{Topic: w.topicOf(row), Headers: map[string]string{}}
	if payload, ok := row[rolePayload].([]byte); ok {
		r.Value = bytes.Clone(payload)
	}
	for i, value := range row {
		switch text, ok := value.(string); {
		case !ok, i == roleAggregateType:
		case i == roleID:
			r.Headers["id"] = text
		case i == roleKey:
			r.Key = []byte(text)
		case i == roleType:
			r.Headers["eventType"] = text
		case i == rolePayload:
			r.Value = []byte(text)
		default:
			r.Headers[w.columns[i]] = text
		}
	}
	return r
}
