package broker

import (
	"context"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/route"
)

// Checked is a Broker that can check itself for `walferry doctor`.
type Checked interface {
	// Check changes nothing. topics are patterns for the topics of events, of all databases that are checked.
	// cfg is a result of config.For.
	Check(ctx context.Context, cfg *config.Config, topics []string) finding.Broker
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
