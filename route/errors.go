package route

import (
	"fmt"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/event"
)

// EventRef identifies the event that an error is about. Errors embed it.
type EventRef struct {
	Position event.Position
	Source   int    // as decode.Event.Source
	ID       string // the event's id; it is user data, so error messages never show it
	Topic    string // may be empty
}

// Ref returns the EventRef of ev.
func Ref(ev *decode.Event, topic string) EventRef {
	return EventRef{ev.Position, ev.Source, string(ev.ID), topic}
}

// Event returns r itself, so that every error that embeds an EventRef can identify its event.
func (r *EventRef) Event() *EventRef { return r }

// PoisonError reports an event that can never be published.
type PoisonError struct {
	EventRef
	Reason string
}

// Why returns the reason that the event cannot be published.
func (e *PoisonError) Why() string { return e.Reason }

func (e *PoisonError) Error() string {
	if e.Topic == "" {
		return fmt.Sprintf("event %s cannot be published: %s", e.Position, e.Reason)
	}
	return fmt.Sprintf("event %s cannot be published to topic %q: %s", e.Position, e.Topic, e.Reason)
}
