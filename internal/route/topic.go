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

// Patterns returns patterns for decode.Match. Every topic of the source matches one of them.
func (s Source) Patterns() []string {
	switch pattern := s.Topic.Pattern(); {
	case s.Rename == nil && (len(s.Allowed) == 0 || !strings.Contains(pattern, "*")):
		return []string{pattern}
	case len(s.Allowed) > 0:
		return s.Allowed
	}
	return []string{"*"}
}

// Allows reports whether a topic matches one of the patterns, or there are none.
func Allows(patterns []string, topic string) bool {
	return len(patterns) == 0 || slices.ContainsFunc(patterns, func(pattern string) bool { return decode.Match(pattern, topic) })
}

// maxCached limits the cached topics of a source, and the length of each entry. With Source.Rename, any number of values may give one topic.
const maxCached = 1000

// Topic returns the topic for ev. It returns a *PoisonError if the name is reserved, not allowed, or illegal for the broker. The check is needed because
// any writer to the outbox can choose the values of the placeholders.
func (rt *Router) Topic(ev *decode.Event) (string, error) {
	source, cache := &rt.cfg.Sources[ev.Source], rt.topics[ev.Source]
	b, err := source.Topic.Append(rt.name[:0], ev)
	if err != nil {
		return "", err
	}
	rt.name = b
	if name, ok := cache[string(b)]; ok {
		return name, nil
	}
	name, reason := rt.check(source, string(b))
	if reason != "" {
		return "", &PoisonError{Ref(ev, ""), Unroutable, rt.word(reason), rt.faultyColumns(source, ev)}
	}
	if len(cache) < maxCached && len(b) < maxCached {
		cache[string(b)] = name
	}
	return name, nil
}

// check returns the topic for the name that a template has given, or why there is none. The name is user data, so the reason shows at most
// one character of it.
func (rt *Router) check(source *Source, name string) (topic, reason string) {
	if source.Rename != nil {
		name = source.Rename(name)
	}
	topic = rt.cfg.TopicPrefix + name
	switch illegal := rt.illegal(topic); {
	case illegal != "":
		return "", "its values do not make a legal topic name: " + illegal
	case rt.isReserved(topic):
		return "", "its topic is for walferry alone, checkpoint.topic or kafka.dead_letter_topic"
	case !Allows(source.Allowed, name):
		return "", "its topic is not among allowed_topics"
	}
	return topic, ""
}

func (rt *Router) illegal(topic string) string {
	if rt.cfg.IllegalTopic != nil {
		return rt.cfg.IllegalTopic(topic)
	}
	return IllegalTopic(topic)
}

func (rt *Router) isReserved(topic string) bool {
	return slices.ContainsFunc(rt.cfg.Reserved, func(own string) bool { return topic == own || rt.cfg.IllegalTopic == nil && Collides(topic, own) })
}

// faultyColumns names the first column of the topic whose value is illegal in any name, or else all of its columns.
func (rt *Router) faultyColumns(source *Source, ev *decode.Event) string {
	var all []string
	for _, p := range source.Topic {
		if p.column < 0 {
			continue
		}
		if source.Rename == nil && rt.illegal("x"+string(ev.Value(p.column))) != "" {
			return columnOf(ev, p)
		}
		all = append(all, columnOf(ev, p))
	}
	return strings.Join(all, ", ")
}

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
