package outbox

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
)

// The first values of a row.
const (
	roleID = iota
	roleAggregateType
	roleKey
	roleType
	rolePayload
)

var roles = [...]string{"id", "aggregatetype", "aggregateid", "type", "payload"}

// unquote returns a name without the double quotes of SQL, if it is in them.
func unquote(name string) string {
	inner := strings.ReplaceAll(strings.TrimSuffix(strings.TrimPrefix(name, `"`), `"`), `""`, `"`)
	if inner != "" && name == `"`+strings.ReplaceAll(inner, `"`, `""`)+`"` {
		return inner
	}
	return name
}

// layOut sets the table, its columns and the topic from the configuration.
func (w *Writer) layOut() error {
	switch {
	case w.cfg.Binary && w.cfg.Text:
		return errors.New("Config.Binary excludes Text")
	case !slices.Contains([]string{"", "payload", "envelope", "cloudevents_binary", "cloudevents_structured"}, w.cfg.Format):
		return fmt.Errorf("Config.Format %q is none of payload, envelope, cloudevents_binary and cloudevents_structured", w.cfg.Format)
	case w.cfg.MessagePrefix == "":
		w.schema, w.table = "public", cmp.Or(w.cfg.Table, "outbox")
		if schema, table, ok := strings.Cut(w.table, "."); ok {
			w.schema, w.table = schema, table
		}
		w.schema, w.table = unquote(w.schema), unquote(w.table)
	}
	w.columns = slices.Clone(roles[:])
	for name, column := range w.cfg.Columns {
		role := slices.Index(roles[:], name)
		switch {
		case role < 0:
			return fmt.Errorf("Config.Columns: %q is none of %s: name other columns in Config.Headers", name, strings.Join(roles[:], ", "))
		case column == "" && (role == roleID || role == rolePayload):
			return fmt.Errorf("Config.Columns: %s needs a column", name)
		case column != "" && column != name && w.table == "":
			return fmt.Errorf("Config.Columns: in a logical message, %s cannot have another name", name)
		}
		w.columns[role] = column
	}
	for role, column := range w.columns {
		if first := slices.Index(w.columns, column); column != "" && first < role {
			return fmt.Errorf("Config.Columns: %s and %s have the same column, which can take only one value: set one of them to \"\"", roles[first], roles[role])
		}
	}
	for _, name := range w.cfg.Headers {
		if name == "" || slices.Contains(w.columns, name) {
			return fmt.Errorf("Config.Headers: %q is empty, there twice, or a column that each event has", name)
		}
		w.columns = append(w.columns, name)
	}
	if topicRule(w.cfg.Sink) == nil {
		return fmt.Errorf("Config.Sink %q is none of kafka, nats, rabbitmq, webhook, sqs, sns and file", w.cfg.Sink)
	}
	if reason := w.parseTopic(); reason != "" {
		return fmt.Errorf("Config.Topic %q: %s", w.cfg.Topic, reason)
	}
	return nil
}

// part is a piece of a topic's name: a text, and then the value of a column, unless that is -1.
type part struct {
	text   string
	column int
}

// parseTopic says what is wrong with Config.Topic, "" if nothing is.
func (w *Writer) parseTopic() string {
	for text := w.cfg.Topic; text != ""; {
		before, rest, opened := strings.Cut(text, "{")
		name, rest, closed := strings.Cut(rest, "}")
		p := part{before, -1}
		switch role := slices.Index(roles[:], name); {
		case !opened:
		case !closed || name == "" || strings.Contains(name, "{"):
			return "placeholders must have the form {column}"
		case name == "table.schema" && w.table != "":
			p.text += w.schema
		case name == "table.name" && w.table != "":
			p.text += w.table
		case role >= 0 && w.columns[role] != "":
			p.column = role
		case slices.Contains(w.columns, name):
			p.column = slices.Index(w.columns, name)
		case role >= 0, w.table == "":
			return fmt.Sprintf("events have no %s", name)
		default: // Postgres fills that column, so its name stands in for its value
			p.text += name
		}
		w.topic, text = append(w.topic, p), rest
	}
	return topicRule(w.cfg.Sink)(w.topicOf(slices.Repeat([]any{"a"}, len(w.columns))))
}

func (w *Writer) topicOf(row []any) (topic string) {
	for _, p := range w.topic {
		topic += p.text
		if p.column >= 0 {
			topic += w.textOf(row[p.column])
		}
	}
	return topic
}

// textOf returns a value of a row as text. NULL and a binary payload have none.
func (w *Writer) textOf(value any) string {
	if payload, ok := value.([]byte); ok && !w.cfg.Binary {
		return string(payload)
	}
	text, _ := value.(string)
	return text
}

func (w *Writer) checkTopic(row []any) error {
	var used []string
	for _, p := range w.topic {
		if p.column < 0 {
			continue
		}
		used = append(used, w.columns[p.column])
		if w.textOf(row[p.column]) == "" {
			return fmt.Errorf("%s is empty, and Config.Topic needs it", w.columns[p.column])
		}
	}
	if reason := topicRule(w.cfg.Sink)(w.topicOf(row)); reason != "" {
		return fmt.Errorf("%s does not make a legal topic name: %s", strings.Join(used, " with "), reason)
	}
	return nil
}
