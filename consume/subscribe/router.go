package subscribe

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"

	"github.com/walferry/walferry/consume/event"
	"github.com/walferry/walferry/consume/internal/scope"
)

// EventHandler is a [Handler] for an event. [JSON] and [Protobuf] make one of a function that takes decoded data.
type EventHandler func(ctx context.Context, e event.Event) error

// Router chooses a handler by the type and version of an event. The zero value is ready for use. Call [Router.On] for each type, and then
// give [Router.Handle] to the constructor of a broker.
//
// An event of an unknown type is skipped, because a topic also has events for other services. The log names each such type once. These
// fail with a [Permanent] error, so they are never lost: a known type in an unknown version, an event without a type, and data that cannot be decoded.
type Router struct {
	Reader event.Reader

	// Unknown gets the events whose type has no handler, if they must not be skipped. Their claim checks are not resolved.
	Unknown EventHandler

	// Tombstone gets all tombstones. If it is nil, they are routed like other events, and fail in [JSON] and [Protobuf].
	//
	// To skip duplicate tombstones, wrap a function with [Once], and call the result with nil as its data.
	Tombstone EventHandler

	// Resolve returns the payload that a claim check refers to. If it is nil, a claim check of a known type fails with a [Permanent] error.
	//
	// If the row is missing, return no payload, or the ErrNoRows of pgx or database/sql. That uses up an attempt, and so does
	// [Config.Timeout]. Any other error is [Unavailable], unless it is [Permanent].
	//
	// Resolve runs before the inbox, so the row must also exist when a duplicate arrives.
	Resolve func(ctx context.Context, claim event.ClaimCheck) ([]byte, error)

	routes map[string]map[string]handlers // by type and topic; "" is for all other topics
}

// handlers has the handler of each version.
type handlers map[string]EventHandler

// AnyVersion stands for all versions of a type that have no handler of their own.
const AnyVersion = "*"

// On sets the handler for these versions of a type, by default for version 1. An event without a version has version 1. The type "" is
// for events without one. On panics if a version has a handler already.
func (r *Router) On(eventType string, handle EventHandler, versions ...string) {
	r.OnTopic("", eventType, handle, versions...)
}

// OnTopic is [Router.On] for the events of one topic, if several topics have types with the same name. For that topic and type, the
// handlers of On are not used. The topic must be the whole name, without wildcards.
func (r *Router) OnTopic(topic, eventType string, handle EventHandler, versions ...string) {
	if r.routes == nil {
		r.routes = map[string]map[string]handlers{}
	}
	if r.routes[eventType] == nil {
		r.routes[eventType] = map[string]handlers{}
	}
	topics := r.routes[eventType]
	if topics[topic] == nil {
		topics[topic] = handlers{}
	}
	if len(versions) == 0 {
		versions = []string{"1"}
	}
	for _, version := range versions {
		version = cmp.Or(version, "1")
		if handle == nil || topics[topic][version] != nil {
			panic(fmt.Sprintf("consume: version %q of type %q needs exactly one handler", version, eventType))
		}
		topics[topic][version] = handle
	}
}

// Handle is a [Handler].
func (r *Router) Handle(ctx context.Context, m event.Message) error {
	e, err := r.Reader.Read(m)
	if err != nil {
		return Permanent(err)
	}
	route, topics := scope.Route{Topic: e.Topic, Type: e.Type}, r.routes[e.Type]
	if topics[e.Topic] == nil {
		route.Topic = ""
	}
	versions := topics[route.Topic]
	handle := versions[cmp.Or(e.Version, "1")]
	if handle == nil {
		handle = versions[AnyVersion]
	}
	switch {
	case e.Tombstone && r.Tombstone != nil:
		handle, route = r.Tombstone, scope.Route{Tombstones: true}
	case e.Topic == "" && len(topics) > 0 && (versions == nil || len(topics) > 1):
		return Permanent(fmt.Errorf("consume: type %q has a handler for one topic, but the message has no Topic", e.Type))
	case versions == nil && r.Unknown != nil:
		handle = r.Unknown
	case versions == nil && e.Type == "" && e.Tombstone:
		return Permanent(fmt.Errorf("%w: set Router.Tombstone", event.ErrTombstone))
	case versions == nil && e.Type == "":
		return Permanent(errors.New("consume: the event has no type: let walferry publish it with `headers: {eventType: type}`, or set Router.Reader"))
	case versions == nil:
		scope.Skip(ctx, e.Topic, e.Type)
		return nil
	case handle == nil:
		return Permanent(fmt.Errorf("consume: type %q has no handler for version %.20q: name the version in Router.On", e.Type, cmp.Or(e.Version, "1")))
	case e.ClaimCheck != nil && r.Resolve == nil:
		return Permanent(fmt.Errorf("%w: set Router.Resolve", event.ErrClaimCheck))
	}
	if !scope.Of(ctx).Enter(route) {
		return errPaused
	}
	if e.ClaimCheck != nil && versions != nil {
		if e.Data, err = r.resolve(ctx, *e.ClaimCheck); err != nil {
			return fmt.Errorf("consume: resolve a claim check: %w", err)
		}
		e.ClaimCheck = nil
	}
	return handle(ctx, e)
}

var errPaused = Unavailable(errors.New("consume: events of this type wait until their handler is available again"))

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
