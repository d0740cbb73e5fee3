package broker

import "context"

// Authorizing is a Broker that can be asked for the client's rights without publishing anything.
type Authorizing interface {
	// MayPublish fails if the client may not write to one of the topics, or may not create one that is missing. prefix is that of a replay,
	// and the topics of events have it already. unchecked names what cannot be known without publishing, or is empty.
	MayPublish(ctx context.Context, prefix string, topics []string) (unchecked string, err error)
}

// ReadAuthorizing is a Readable broker whose client needs a right of its own to read events back.
type ReadAuthorizing interface {
	// Unreadable returns the topics of some patterns for which the client is known to lack that right.
	Unreadable(ctx context.Context, patterns []string) ([]string, error)
}
