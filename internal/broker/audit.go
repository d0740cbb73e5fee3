package broker

import "context"

// Audited is a sink that notices when its broker has lost acknowledged events, and tells Config.Lost.
type Audited interface {
	// Ends returns how far the broker has acknowledged events, for Config.Ends of a later sink. Any goroutine may call it.
	Ends() map[string][]byte
	// Await returns an error as soon as the sink can no longer notice a loss, even if no event is in flight. It returns nil when ctx ends.
	Await(ctx context.Context) error
}

// Loss says which acknowledged events a broker no longer has.
type Loss struct {
	What   string // for people
	Events uint64 // an estimate
}
