package broker

import (
	"context"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/route"
)

// Checked is a Broker that can check itself for `walferry doctor`.
type Checked interface {
	// Check changes nothing. topics are patterns for the topics of events, of all databases that are checked.
	// cfg is a result of config.For.
	Check(ctx context.Context, cfg *config.Config, topics []string) finding.Broker
}

// Reachable is a Broker whose Open connects to nothing, but which can try its addresses and its login without sending an event.
type Reachable interface {
	// Reach returns nil or a *hint.Error.
	Reach(ctx context.Context) error
}

// Reach fails if b is Reachable, and cannot be reached.
func Reach(ctx context.Context, b Broker) error {
	if r, ok := b.(Reachable); ok {
		return r.Reach(ctx)
	}
	return nil
}

// Probed is a Broker that can be checked further with an event that consumers get.
type Probed interface {
	Probe(ctx context.Context, events []TestEvent) finding.List
}

// TestEvent has the form of the events of one source, but a topic of its own.
type TestEvent struct {
	Message route.Message
	Event   *decode.Event
	Routing *config.Routing // of the source
	Topics  []string        // patterns for the topics of the real events
}
