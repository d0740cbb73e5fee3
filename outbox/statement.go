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

// inserts sets the statement for one event, which takes its values, and the one for many, which takes the joined payloads and an
// array for each other column. So the number of statements to prepare does not depend on the number of events.
func (w *Writer) inserts() {
	var names, values, arrays, fields []string
	next := 1 // parameter of the statement for many
	for i, column := range w.columns {
		if column == "" {
			continue
		}
		// COALESCE with a NULL of the column's type gives a parameter that type, and rejects bytes for a column that would store them as hex.
		value := fmt.Sprint("$", len(names)+1)
		each, parameters := fmt.Sprintf("unnest(COALESCE($%d, ARRAY[%s]))", next, w.null(i)), 1
		switch i {
		case roleID:
			value, each = value+"::uuid", fmt.Sprintf("unnest($%d::uuid[])", next)
		case rolePayload:
			value, each, parameters = value+"::"+w.payloadType(), w.splitPayloads(next), payloadParameters
		}
		next += parameters
		field := fmt.Sprint("c", i)
		if i == rolePayload && w.cfg.Binary {
			value, field = "COALESCE("+value+", "+w.null(i)+")", "COALESCE("+field+", "+w.null(i)+")"
		}
		names, values = append(names, pgx.Identifier{column}.Sanitize()), append(values, value)
		arrays, fields = append(arrays, fmt.Sprintf("%s AS c%d", each, i)), append(fields, field)
	}
	insert := fmt.Sprintf("INSERT INTO %s (%s) ", w.name(""), strings.Join(names, ", "))
	w.one = insert + fmt.Sprintf("VALUES (%s)", strings.Join(values, ", "))
	many := insert + fmt.Sprintf("SELECT %s FROM (SELECT %s", strings.Join(fields, ", "), strings.Join(arrays, ", "))
	w.many = many + ") e"
	// Plain SQL has no RAISE, so a cast fails in its place. COALESCE with NULL turns a domain into its base type.
	w.measured = many + fmt.Sprintf(`, unnest($%d::bigint[]) AS rest) e WHERE CASE
		WHEN c%[2]d IS NULL OR pg_typeof(COALESCE(%[3]s, NULL)) <> 'jsonb'::regtype THEN true
		WHEN %[4]s <= %[5]d THEN true ELSE ('%[6]s' || %[4]s || ' bytes, Config.MaxRecord allows %[5]d')::boolean END`,
		next, rolePayload, w.null(rolePayload), fmt.Sprintf("rest + length(convert_to(c%d::jsonb::text, 'UTF8'))", rolePayload), w.cfg.MaxRecord, asJSONB)
}

// null returns SQL for a NULL with the type of a column. It needs no right to read the table.
func (w *Writer) null(column int) string {
	return "(NULL::" + w.name("") + ")." + pgx.Identifier{w.columns[column]}.Sanitize()
}

func (w *Writer) payloadType() string {
	switch {
	case w.cfg.Binary:
		return "bytea"
	case w.cfg.Text:
		return "text"
	}
	return "json"
}

// rows checks the events, and returns their values.
func (w *Writer) rows(ctx context.Context, events []Event) (rows [][]any, err error) {
	inherited := w.inherited(ctx)
	rows = make([][]any, len(events))
	for i := range events {
		if rows[i], err = w.row(&events[i], inherited); err != nil {
			return nil, fmt.Errorf("event %d: %w", i+1, err)
		}
	}
	return rows, nil
}

// statement returns what writes the rows. The arguments are of types that each driver sends in the same way, prepared or not: string,
// []byte and nil.
func (w *Writer) statement(rows [][]any) (query string, args []any) {
	measure := w.table != "" && w.payloadType() == "json" && slices.ContainsFunc(rows, w.mayOutgrow)
	if w.cfg.MessagePrefix != "" {
		rows = w.messages(rows)
	}
	query = w.many
	single := len(rows) == 1 && !measure
	if single {
		query = w.one
	}
	for column, value := range rows[0] {
		switch {
		case w.table != "" && w.columns[column] == "":
		case column == rolePayload && single:
			args = append(args, w.copyPayload(rows[0]))
		case column == rolePayload:
			args = append(args, w.joinPayloads(rows)...)
		case single:
			args = append(args, value)
		default:
			args = append(args, array(rows, column))
		}
	}
	if !measure {
		return query, args
	}
	rests := make([][]any, len(rows))
	for i, row := range rows {
		rests[i] = []any{fmt.Sprint(w.sizeWithoutPayload(row))}
	}
	return w.measured, append(args, array(rests, 0))
}

// row returns the values of an event's columns: nil for NULL, []byte for the payload, or else a string.
// The payload is still the caller's, so whatever outlasts the call needs a copy.
func (w *Writer) row(ev *Event, inherited map[string]string) ([]any, error) {
	id := ev.ID
	if id == (ID{}) {
		id = NewID()
	}
	row := make([]any, 5, len(w.columns))
	row[0], row[1], row[2], row[3] = id.String(), ev.AggregateType, ev.AggregateID, ev.Type
	for role := range rolePayload {
		if w.columns[role] == "" || role == roleKey && w.cfg.AllowNullKey && ev.AggregateID == "" {
			row[role] = nil
		}
	}
	if ev.Payload != nil {
		row[rolePayload] = ev.Payload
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

// check returns what would end the transaction, or halt walferry after the commit. It shows no data but for one character.
func (w *Writer) check(ev *Event, row []any) error {
	for i, value := range row {
		var valid, hasZero bool
		text, isText := value.(string)
		switch {
		case isText:
			valid, hasZero = utf8.ValidString(text), strings.Contains(text, "\x00")
		case i == rolePayload && !w.cfg.Binary:
			valid, hasZero = utf8.Valid(ev.Payload), bytes.IndexByte(ev.Payload, 0) >= 0
		default:
			continue
		}
		required := i > 0 && i < 4 // aggregatetype, aggregateid and type
		switch {
		case !valid:
			return fmt.Errorf("%s is not valid UTF-8", w.columns[i])
		case hasZero:
			return fmt.Errorf("%s has a zero byte, which Postgres cannot store", w.columns[i])
		case required && text == "":
			return fmt.Errorf("%s is empty", w.columns[i])
		case required && utf8.RuneCountInString(text) > 255:
			return fmt.Errorf("%s has more than 255 characters", w.columns[i])
		}
	}
	if size := w.sizeWithoutPayload(row) + w.payloadSize(ev.Payload); size > w.cfg.MaxRecord {
		return fmt.Errorf("the record has %d bytes, Config.MaxRecord allows %d", size, w.cfg.MaxRecord)
	}
	if err := w.checkTopic(row); err != nil {
		return err
	}
	if ev.Payload != nil && w.payloadType() == "json" && !json.Valid(ev.Payload) {
		return errors.New("neither Config.Text nor Config.Binary is set, and the payload is not valid JSON")
	}
	return nil
}
