// Package amqpfields has the steps that fill the parts of an AMQP message which other brokers lack: its exchange, its properties, and the
// types of its headers. They run in the router, so each command judges an event as the bridge does.
package amqpfields

import (
	"bytes"
	"context"
	"fmt"
	"math"
	"strconv"
	"unicode/utf8"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/route"
)

// The keys of route.Message.Properties.
const (
	Exchange        = "exchange" // only if a column or the table decides it
	ContentEncoding = "content_encoding"
	CorrelationID   = "correlation_id"
	Expiration      = "expiration"
	Priority        = "priority"
	ReplyTo         = "reply_to"
)

const (
	maxShortString = 255
	maxExpiration  = 315_360_000_000 // RabbitMQ's limit: ten years in milliseconds
)

// Properties returns the names of the properties that a column can set.
func Properties() []string {
	return []string{ContentEncoding, CorrelationID, Expiration, Priority, ReplyTo}
}

// PropertyStep returns the step that sets a property from a column, which it adds to columns. A NULL or an empty text sets nothing.
func PropertyStep(property, column string, columns *decode.Columns) route.Step {
	index := columns.Need(column)
	return func(_ context.Context, m *route.Message, ev *decode.Event) error {
		value := ev.Value(index)
		if len(value) == 0 {
			return nil
		}
		if want := checkProperty(property, value); want != "" {
			return &route.PoisonError{Kind: route.Invalid, Column: column, Reason: fmt.Sprintf("%s must be %s for the property %s", column, want, property)}
		}
		set(m, property, value)
		return nil
	}
}

// checkProperty returns what the value must be, or "" if it is valid.
func checkProperty(property string, value []byte) (want string) {
	switch {
	case property == Priority && !isNumber(value, math.MaxUint8):
		return "a whole number from 0 to 255"
	case property == Expiration && !isNumber(value, maxExpiration):
		return "a whole number of milliseconds from 0 to ten years"
	case len(value) > maxShortString, !utf8.Valid(value), bytes.IndexByte(value, 0) >= 0:
		return "a text of at most 255 bytes"
	}
	return ""
}

func isNumber(value []byte, limit uint64) bool {
	n, err := strconv.ParseUint(string(value), 10, 64)
	return err == nil && n <= limit
}

func set(m *route.Message, property string, value []byte) {
	if m.Properties == nil {
		m.Properties = map[string]string{}
	}
	m.Properties[property] = string(value)
}
