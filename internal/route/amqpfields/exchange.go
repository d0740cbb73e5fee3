package amqpfields

import (
	"context"
	"errors"
	"strings"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/route"
)

// ExchangeTemplate gives the name of an event's exchange. The event's topic stands between its elements.
type ExchangeTemplate []route.Template

// ParseExchange is route.ParseTemplate with the further placeholder {topic}.
func ParseExchange(text string, columns *decode.Columns) (t ExchangeTemplate, err error) {
	for piece := range strings.SplitSeq(text, "{topic}") {
		parsed, err := route.ParseTemplate(piece, columns)
		if err != nil {
			return nil, err
		}
		t = append(t, parsed)
	}
	return t, nil
}

// Pattern returns the name for a topic, with * for all other placeholders.
func (t ExchangeTemplate) Pattern(topic string) string {
	var pieces []string
	for _, piece := range t {
		pieces = append(pieces, piece.Pattern())
	}
	return strings.Join(pieces, topic)
}

// Steps returns the step that sets the property Exchange, or none if the topic alone decides the name. illegal says what is wrong with a
// name. It must refuse an empty one, by which a row could address any queue.
func (t ExchangeTemplate) Steps(illegal func(name string) string) []route.Step {
	if !strings.Contains(t.Pattern(""), "*") {
		return nil
	}
	var name []byte
	return []route.Step{func(_ context.Context, m *route.Message, ev *decode.Event) (err error) {
		name = name[:0]
		for i, piece := range t {
			if i > 0 {
				name = append(name, m.Topic...)
			}
			name, err = piece.Append(name, ev)
			if null, ok := errors.AsType[*route.PoisonError](err); ok {
				return &route.PoisonError{Kind: route.Unroutable, Column: null.Column, Reason: null.Column + " of its exchange is NULL or missing"}
			}
		}
		set(m, Exchange, name)
		if why := illegal(m.Properties[Exchange]); why != "" {
			return route.Reject(route.Unroutable, "its values do not make a legal exchange name: %s", why)
		}
		return nil
	}}
}
