package consume

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/consume/event"
)

// Read returns the event of a record, in any format that [event.Detect] recognizes. Its errors are [Permanent].
func Read(r *kgo.Record) (event.Event, error) {
	e, err := event.Read(Message(r))
	return e, Permanent(err)
}

// Message returns a record in the form that an [event.Reader] takes. Of headers with the same name it has the first.
func Message(r *kgo.Record) event.Message {
	m := event.Message{Key: r.Key, Value: r.Value, Time: r.Timestamp, Headers: make(map[string]string, len(r.Headers))}
	for _, h := range slices.Backward(r.Headers) {
		m.Headers[h.Key] = string(h.Value)
	}
	return m
}

// EventHandler is a [Handler] for an event. [JSON] and [Protobuf] make one of a function that takes decoded data.
type EventHandler func(ctx context.Context, e event.Event) error

// Router chooses a handler by the type and version of an event. The zero value is ready for use. Call [Router.On] for each type, and then
// give [Router.Handle] to [New].
//
// An event of an unknown type is skipped, because a topic also has events for other services. These fail with a [Permanent] error, so they
// are never lost: a known type in an unknown version, an event without a type, and data that cannot be decoded.
type Router struct {
	Reader event.Reader

	// Unknown gets the events whose type has no handler, if they must not be skipped. Their claim checks are not resolved.
	Unknown EventHandler

	// Tombstone gets all tombstones. If it is nil, they are routed like other events, and fail in [JSON] and [Protobuf].
	Tombstone EventHandler

	// Resolve returns the payload that a claim check refers to. If it is nil, a claim check of a known type fails with a [Permanent] error.
	//
	// If the row is missing, return no payload, or the ErrNoRows of pgx or database/sql. That uses up an attempt, and so does
	// [Config.Timeout]. Any other error is [Unavailable], unless it is [Permanent].
	Resolve func(ctx context.Context, claim event.ClaimCheck) ([]byte, error)

	routes map[string]map[string]EventHandler // by type and version
}

// AnyVersion stands for all versions of a type that have no handler of their own.
const AnyVersion = "*"

// On sets the handler for these versions of a type, by default for version 1. An event without a version has version 1. The type "" is
// for events without one. On panics if a version has a handler already.
func (r *Router) On(eventType string, handle EventHandler, versions ...string) {
	if r.routes == nil {
		r.routes = map[string]map[string]EventHandler{}
	}
	if r.routes[eventType] == nil {
		r.routes[eventType] = map[string]EventHandler{}
	}
	if len(versions) == 0 {
		versions = []string{"1"}
	}
	for _, version := range versions {
		if version = cmp.Or(version, "1"); handle == nil || r.routes[eventType][version] != nil {
			panic(fmt.Sprintf("consume: version %q of type %q needs exactly one handler", version, eventType))
		}
		r.routes[eventType][version] = handle
	}
}

// Handle is a [Handler].
func (r *Router) Handle(ctx context.Context, record *kgo.Record) error {
	return r.HandleMessage(ctx, Message(record))
}

// HandleMessage is [Router.Handle] for a message of any broker.
func (r *Router) HandleMessage(ctx context.Context, m event.Message) error {
	e, err := r.Reader.Read(m)
	if err != nil {
		return Permanent(err)
	}
	versions := r.routes[e.Type]
	handle := versions[cmp.Or(e.Version, "1")]
	if handle == nil {
		handle = versions[AnyVersion]
	}
	switch {
	case e.Tombstone && r.Tombstone != nil:
		return r.Tombstone(ctx, e)
	case versions == nil && r.Unknown != nil:
		return r.Unknown(ctx, e)
	case versions == nil && e.Type == "" && e.Tombstone:
		return Permanent(fmt.Errorf("%w: set Router.Tombstone", event.ErrTombstone))
	case versions == nil && e.Type == "":
		return Permanent(errors.New("consume: the event has no type: let walferry publish it with `headers: {eventType: type}`, or set Router.Reader"))
	case versions == nil:
		scopeOf(ctx).note(nil, Skipped)
		return nil
	case handle == nil:
		return Permanent(fmt.Errorf("consume: type %q has no handler for version %.20q: name the version in Router.On", e.Type, cmp.Or(e.Version, "1")))
	case e.ClaimCheck != nil && r.Resolve == nil:
		return Permanent(fmt.Errorf("%w: set Router.Resolve", event.ErrClaimCheck))
	case e.ClaimCheck != nil:
		if e.Data, err = r.resolve(ctx, *e.ClaimCheck); err != nil {
			return fmt.Errorf("consume: resolve a claim check: %w", err)
		}
		e.ClaimCheck = nil
	}
	return handle(ctx, e)
}

// resolve calls Resolve. That happens before the inbox can confirm an outage, so an error is one unless it points to the event.
func (r *Router) resolve(ctx context.Context, claim event.ClaimCheck) ([]byte, error) {
	payload, err := r.Resolve(ctx, claim)
	switch {
	case err == nil && payload == nil:
		return nil, errors.New("no payload was found")
	case err == nil, marked(err), errors.Is(err, sql.ErrNoRows), ctx.Err() != nil:
		return payload, err
	}
	return nil, Unavailable(err)
}
