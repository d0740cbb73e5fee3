package broker

import "context"

// Authorizing is a Broker that can be asked for the client's rights without publishing anything.
type Authorizing interface {
	// MayPublish fails if the client may not write to one of the topics, or may not create one that is missing. prefix is that of a replay,
	// and the topics of events have it already. unchecked names what cannot be known without publishing, or is empty.
	MayPublish(ctx context.Context, prefix string, topics []string) (unchecked string, err error)
}
