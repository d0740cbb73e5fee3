package broker

import "context"

// Authorizing is a Broker that can be asked for the client's rights without publishing anything.
type Authorizing interface {
	// MayPublish fails if the client may not write to one of the topics, or may not create one that is missing.
	MayPublish(ctx context.Context, topics []string) error
}
