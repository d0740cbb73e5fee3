package rabbitmq

import (
	"context"
	"time"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/broker/window"
	"github.com/walferry/walferry/route"
)

// trying is the sink for on_unroutable: dead_letter.
//
// An event can become a dead letter only while it is being published. So until a queue has taken an event of a topic, Publish waits for the
// answer. If the topic loses its last queue later, the sink fails, and the next one begins again.
type trying struct {
	*window.Sink[properties]
	link   *link
	router *route.Router
	taken  map[string]bool // by topic
}

// Publish implements sink.Sink.
func (t *trying) Publish(ctx context.Context, ev *decode.Event, at time.Time, done func(error)) error {
	topic, err := t.router.Topic(ev)
	if t.link.trial = err == nil && !t.taken[topic]; !t.link.trial {
		return t.Sink.Publish(ctx, ev, at, done)
	}
	answer := make(chan error, 1)
	err = t.Sink.Publish(ctx, ev, at, func(err error) {
		if err == nil {
			done(nil)
		}
		answer <- err
	})
	if err != nil {
		return err
	}
	select {
	case err = <-answer:
	case <-ctx.Done():
		t.Abort(context.Cause(ctx))
		err = <-answer
	}
	if err == nil {
		if len(t.taken) >= maxTopics {
			clear(t.taken)
		}
		t.taken[topic] = true
	}
	return err
}
