package natsbroker

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/nats-io/nats.go"
)

// MayPublish implements broker.Authorizing. It sends messages that the server only traces.
func (b Broker) MayPublish(ctx context.Context, prefix string, topics []string) (unchecked string, err error) {
	const untraced = "the permission to publish to NATS; that needs nats-server 2.11 or newer, and the permission to publish to walferry's inbox"
	c, err := b.Connect(ctx)
	if err != nil {
		return "", err
	}
	defer c.Close()
	if !tracesMessages(c.Version()) {
		return untraced, nil
	}
	inbox := c.nc.NewInbox()
	for _, topic := range topics {
		if !isSubject(topic) { // the event is poison
			continue
		}
		if err := c.nc.PublishMsg(traceOnly(topic, inbox)); err != nil {
			return "", explain(err)
		}
	}
	if err := c.nc.FlushTimeout(connectTimeout); err != nil {
		return "", explain(err)
	}
	switch err := c.nc.LastError(); {
	case err != nil && strings.Contains(err.Error(), inbox):
		return untraced, nil
	case err != nil:
		return "", explain(fmt.Errorf("check the permission to publish: %w", err))
	case prefix != "":
		return "the permission and the storage to create the stream of the replay, if it is missing", nil
	}
	return "", nil
}

// MayCall reports whether JetStream answers a method of its API. The method must refuse an empty request.
// It has a connection of its own, which a missing permission ends.
func (b Broker) MayCall(ctx context.Context, method string) (bool, error) {
	c, err := b.Connect(ctx)
	if err != nil {
		return false, err
	}
	defer c.Close()
	switch err := c.call(ctx, method, nil, new(struct{})); {
	case errors.Is(err, nats.ErrPermissionViolation), errors.Is(err, errUnanswered): // a leaf node drops what it may not pass on
		return false, nil
	case err != nil && Code(err) == 0:
		return false, err
	}
	return true, nil
}
