package route

import (
	"errors"
	"fmt"
	"strings"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/event"
)

// EventRef identifies the event that an error is about. Errors embed it.
type EventRef struct {
	Position event.Position
	Source   int    // as decode.Event.Source
	ID       string // the event's id; it is user data, so error messages never show it
	Topic    string // may be empty
	Table    string // schema.table of a row, if it is known
}

// Ref returns the EventRef of ev.
func Ref(ev *decode.Event, topic string) EventRef {
	ref := EventRef{Position: ev.Position, Source: ev.Source, ID: string(ev.ID), Topic: topic}
	if l := ev.Layout; l != nil && l.Table != "" {
		ref.Table = l.Schema + "." + l.Table
	}
	return ref
}

// Event returns r itself, so that every error that embeds an EventRef can identify its event.
func (r *EventRef) Event() *EventRef { return r }

// Kind says why an event can never be published. Each kind can have its own policy.
type Kind string

// The kinds of poison, as the configuration names them.
const (
	Invalid    Kind = "invalid"    // a value is NULL, missing or cannot be read
	Unroutable Kind = "unroutable" // the topic's name is illegal or not allowed
	Format     Kind = "format"     // the event does not fit the configured format or schema
	TooLarge   Kind = "too_large"  // the record is larger than kafka.max_record
	Refused    Kind = "refused"    // the brokers do not accept the record for its topic
)

// Kinds lists all kinds of poison.
var Kinds = []Kind{Invalid, Unroutable, Format, TooLarge, Refused}

// PoisonError reports an event that can never be published.
type PoisonError struct {
	EventRef
	Kind   Kind
	Reason string
	Column string // the column at fault, or several with commas between; empty if that is not known
}

// Reject returns the error by which a Step says that its event can never be published. The reason
// is logged, so it must not show any value. It is also stored and compared, so a released text must
// not change. internal/publish/halt/testdata/reasons.txt lists those of walferry.
func Reject(kind Kind, format string, args ...any) error {
	return &PoisonError{Kind: kind, Reason: fmt.Sprintf(format, args...)}
}

// InColumn names the column that is at fault in an error of Reject, and returns that error. i is an index in the columns of ev, such as
// decode.RolePayload. Any other error stays as it is.
func InColumn(ev *decode.Event, i int, err error) error {
	poison, ok := errors.AsType[*PoisonError](err)
	if !ok || ev.Layout == nil || i >= len(ev.Layout.Columns) {
		return err
	}
	named := *poison // a step may return the same error for many events
	named.Column = ev.Layout.Columns[i].Name
	return &named
}

// inLargeColumn is InColumn for the value that makes up most of a record's size, if there is one.
func inLargeColumn(ev *decode.Event, size int, err error) error {
	for i := decode.RolePayload; i >= 0; i-- {
		if len(ev.Value(i)) > (size-ev.Omitted)/2 {
			return InColumn(ev, i, err)
		}
	}
	return err
}

// Why returns the reason that the event cannot be published.
func (e *PoisonError) Why() string { return e.Reason }

func (e *PoisonError) Error() string {
	if e.Topic == "" {
		return fmt.Sprintf("event %s cannot be published: %s", e.Position, e.Reason)
	}
	return fmt.Sprintf("event %s cannot be published to topic %q: %s", e.Position, e.Topic, e.Reason)
}

// withoutKafka rewords the reasons of poison. They cannot change for everyone: a stored decision covers later events by the text of its reason.
var withoutKafka = strings.NewReplacer("kafka.max_record", "sink.max_record", "Kafka allows", "the limit is", "Kafka's own", "reserved",
	", checkpoint.topic or kafka.dead_letter_topic", "")
