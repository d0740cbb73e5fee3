package route

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/walferry/walferry/decode"
)

// Template gives the name of an event's topic.
type Template []part

// part is a piece of a Template.
type part struct {
	text   string // the text itself, or the name of the placeholder
	column int    // an index in decode.Columns, or one of the following constants
}

const (
	literal = -1 - iota
	tableSchema
	tableName
)

// ParseTemplate parses a topic's name with placeholders. {table.schema} and {table.name} stand for the outbox table. Any other {NAME} stands
// for the column that has the role NAME, or else for the column with that name. ParseTemplate makes sure that columns has these columns.
func ParseTemplate(text string, columns *decode.Columns) (t Template, err error) {
	for text != "" {
		before, rest, opened := strings.Cut(text, "{")
		name, rest, closed := strings.Cut(rest, "}")
		t, text = append(t, part{before, literal}), rest
		switch role := decode.Role(name); {
		case !opened:
		case !closed || name == "" || strings.Contains(name, "{"):
			return nil, errors.New("must have placeholders of the form {column}")
		case name == "table.schema":
			t = append(t, part{name, tableSchema})
		case name == "table.name":
			t = append(t, part{name, tableName})
		case role >= 0 && (*columns)[role].Name != "":
			t = append(t, part{name, columns.Need((*columns)[role].Name)})
		case role == decode.RoleAggregateType:
			return nil, errors.New("must not have {aggregatetype} if columns.aggregatetype is empty")
		default:
			t = append(t, part{name, columns.Need(name)})
		}
	}
	return t, nil
}

// MustTemplate is ParseTemplate for a text whose placeholders are standard roles. It panics if the text is invalid.
func MustTemplate(text string) Template {
	t, err := ParseTemplate(text, new(decode.DefaultColumns()))
	if err != nil {
		panic(err)
	}
	return t
}

// Pattern returns a pattern for decode.Match that matches every name that t can give.
func (t Template) Pattern() (pattern string) {
	for _, p := range t {
		if p.column != literal {
			p.text = "*"
		}
		pattern += p.text
	}
	return pattern
}

// HasColumn reports whether the name depends on a value of the event.
func (t Template) HasColumn() bool {
	return slices.ContainsFunc(t, func(p part) bool { return p.column >= 0 })
}

// Append appends the name for ev to b. If a value is NULL, it returns a *PoisonError.
func (t Template) Append(b []byte, ev *decode.Event) ([]byte, error) {
	for _, p := range t {
		switch p.column {
		case literal:
			b = append(b, p.text...)
		case tableSchema:
			b = append(b, ev.Layout.Schema...)
		case tableName:
			b = append(b, ev.Layout.Table...)
		default:
			value := ev.Value(p.column)
			if value == nil {
				return b, &PoisonError{Ref(ev, ""), Unroutable, "{" + p.text + "} of its topic is NULL or missing", columnOf(ev, p)}
			}
			b = append(b, value...)
		}
	}
	return b, nil
}

// Allows reports whether a topic matches one of the patterns, or there are none.
func Allows(patterns []string, topic string) bool {
	return len(patterns) == 0 || slices.ContainsFunc(patterns, func(pattern string) bool { return decode.Match(pattern, topic) })
}

// maxCached limits the cached topics of a source, and the length of each entry. With Source.Rename, any number of values may give one topic.
const maxCached = 1000

// columnOf returns the name of a placeholder's column. The placeholder itself may name a role.
func columnOf(ev *decode.Event, p part) string {
	if ev.Layout == nil || p.column >= len(ev.Layout.Columns) {
		return p.text
	}
	return ev.Layout.Columns[p.column].Name
}

// Collides reports whether Kafka cannot have both topics. It takes a dot and an underscore for the same character.
func Collides(a, b string) bool {
	return len(a) == len(b) && strings.ReplaceAll(a, ".", "_") == strings.ReplaceAll(b, ".", "_")
}

// IllegalTopic says what is wrong with a topic name, "" if nothing is. The rule is Kafka's own
// (org.apache.kafka.common.internals.Topic).
func IllegalTopic(name string) string {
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
