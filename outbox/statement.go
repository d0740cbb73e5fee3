package outbox

import (
	"bytes"
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/jackc/pgx/v5"
)

// inserts returns the statement for one event, which takes its values, and the one for many, which takes an array for each column. So
// there are two statements to prepare, whatever the number of events.
func (w *Writer) inserts() (one, many string) {
	var names, values, arrays, fields []string
	for i, column := range w.columns {
		name, kind := pgx.Identifier{column}.Sanitize(), "text"
		switch column {
		case "id":
			kind = "uuid"
		case "payload":
			kind = w.payloadType()
		}
		names = append(names, name)
		values = append(values, fmt.Sprintf("$%d::%s", i+1, kind))
		arrays = append(arrays, fmt.Sprintf("$%d::%s[]", i+1, kind))
		fields = append(fields, "e."+name)
	}
	insert := fmt.Sprintf("INSERT INTO %s (%s) ", w.name(""), strings.Join(names, ", "))
	one = insert + fmt.Sprintf("VALUES (%s)", strings.Join(values, ", "))
	many = insert + fmt.Sprintf("SELECT %s FROM unnest(%s) AS e(%s)", strings.Join(fields, ", "), strings.Join(arrays, ", "), strings.Join(names, ", "))
	return one, many
}

func (w *Writer) payloadType() string {
	if w.cfg.Binary {
		return "bytea"
	}
	return "json"
}

// statement checks the events, and returns what writes them. The arguments are of types that each driver sends in the same way, prepared
// or not: string, []byte and nil.
func (w *Writer) statement(ctx context.Context, events []Event) (query string, args []any, err error) {
	var inherited map[string]string
	if w.cfg.FromContext != nil {
		inherited = w.cfg.FromContext(ctx)
	}
	rows := make([][]any, len(events))
	for i := range events {
		row, err := w.row(&events[i], inherited)
		if err != nil {
			return "", nil, fmt.Errorf("event %d: %w", i+1, err)
		}
		rows[i] = row
	}
	if w.cfg.MessagePrefix != "" {
		rows = w.messages(rows)
	}
	if len(rows) == 1 {
		return w.one, rows[0], nil
	}
	args = make([]any, len(rows[0]))
	for column := range args {
		args[column] = array(rows, column)
	}
	return w.many, args, nil
}

// row returns the values of an event's columns: nil for NULL, []byte for bytea, or else a string.
func (w *Writer) row(ev *Event, inherited map[string]string) ([]any, error) {
	id := ev.ID
	if id == (ID{}) {
		id = NewID()
	}
	row := make([]any, 5, len(w.columns))
	row[0], row[1], row[2], row[3] = id.String(), ev.AggregateType, ev.AggregateID, ev.Type
	switch {
	case ev.Payload == nil:
	case w.cfg.Binary:
		row[4] = bytes.Clone(ev.Payload) // a batch keeps it
	default:
		row[4] = string(ev.Payload)
	}
	for _, name := range w.cfg.Headers {
		if value, ok := ev.Headers[name]; ok {
			row = append(row, value)
		} else if value, ok := inherited[name]; ok {
			row = append(row, value)
		} else {
			row = append(row, nil)
		}
	}
	for name := range ev.Headers {
		if !slices.Contains(w.cfg.Headers, name) {
			return nil, fmt.Errorf("header %q is not in Config.Headers", name)
		}
	}
	return row, w.check(ev, row)
}

// array returns a column of the rows as an array in Postgres' text form.
func array(rows [][]any, column int) string {
	b := []byte{'{'}
	for i, row := range rows {
		if i > 0 {
			b = append(b, ',')
		}
		switch value := row[column].(type) {
		case nil:
			b = append(b, "NULL"...)
		case []byte:
			b = append(hex.AppendEncode(append(b, `"\\x`...), value), '"')
		case string:
			b = append(b, '"')
			for {
				special := strings.IndexAny(value, `"\`)
				if special < 0 {
					break
				}
				b = append(append(b, value[:special]...), '\\', value[special])
				value = value[special+1:]
			}
			b = append(append(b, value...), '"')
		}
	}
	return string(append(b, '}'))
}

// placeholder stands for the aggregate type in Config.Topic.
const placeholder = "{aggregatetype}"

// check returns what would end the transaction, or halt walferry after the commit. It shows no data but for one character.
func (w *Writer) check(ev *Event, row []any) error {
	size := -len(ev.AggregateType) // it is no part of the record
	for i, value := range row {
		text, ok := value.(string)
		if !ok {
			continue
		}
		size += len(text)
		required := i > 0 && i < 4 // aggregatetype, aggregateid and type
		switch {
		case !utf8.ValidString(text):
			return fmt.Errorf("%s is not valid UTF-8", w.columns[i])
		case strings.Contains(text, "\x00"):
			return fmt.Errorf("%s has a zero byte, which Postgres cannot store", w.columns[i])
		case required && text == "":
			return fmt.Errorf("%s is empty", w.columns[i])
		case required && utf8.RuneCountInString(text) > 255:
			return fmt.Errorf("%s has more than 255 characters", w.columns[i])
		}
	}
	if w.cfg.Binary {
		size += len(ev.Payload)
	}
	if size > w.cfg.MaxRecord {
		return fmt.Errorf("the record has %d bytes, Config.MaxRecord allows %d", size, w.cfg.MaxRecord)
	}
	if reason := illegalTopic(strings.ReplaceAll(w.cfg.Topic, placeholder, ev.AggregateType)); reason != "" {
		return fmt.Errorf("aggregatetype does not make a legal topic name: %s", reason)
	}
	if ev.Payload != nil && !w.cfg.Binary && !json.Valid(ev.Payload) {
		return errors.New("payload is not valid JSON")
	}
	return nil
}

// illegalTopic says what is wrong with a topic name, "" if nothing is. It has Kafka's rules and walferry's.
func illegalTopic(name string) string {
	rest := strings.TrimLeft(name, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789._-")
	switch {
	case name == "", name == ".", name == "..":
		return "it is empty, . or .."
	case len(name) > 249:
		return fmt.Sprintf("it has %d characters, Kafka allows 249", len(name))
	case strings.HasPrefix(name, "__"):
		return "names that begin with __ are Kafka's own"
	case rest != "":
		char, _ := utf8.DecodeRuneInString(rest)
		return fmt.Sprintf("%q is none of a-z A-Z 0-9 . _ -", char)
	}
	return ""
}
