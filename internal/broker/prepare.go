package broker

import "context"

// Prepared is a Broker for which `walferry init` creates something.
type Prepared interface {
	// Prepare creates what is missing for events to be published, and tells did. topics are patterns for the topics of the database's events.
	Prepare(ctx context.Context, topics []string, did func(string)) error
}
