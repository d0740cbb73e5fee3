package broker

import (
	"context"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/lib/finding"
)

// Checked is a Broker that can check itself for `walferry doctor`.
type Checked interface {
	// Check changes nothing. topics are patterns for the topics of events, of all databases that are checked.
	// cfg is a result of config.For.
	Check(ctx context.Context, cfg *config.Config, topics []string) finding.Broker
}

// Probed is a Broker that can be checked further with an event that consumers get.
type Probed interface {
	Probe(ctx context.Context) finding.List
}
