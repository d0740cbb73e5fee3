package outlet

import (
	"context"
	"time"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/sink"
)

// NoteIgnoredTopics stores how ignore.topics has changed. Call it before the first event.
func (s *Session) NoteIgnoredTopics(ctx context.Context) error {
	if s.Store == nil {
		return nil
	}
	changed, err := delivery.FollowIgnoredTopics(ctx, s.DB, s.Store.Values())
	if len(changed) == 0 {
		return err
	}
	return s.Store.Write(ctx, changed)
}

// Ignore implements publish.Output. The source passes the event like any other, so that its progress and its totals have it.
func (s *Session) Ignore(ctx context.Context, ev *decode.Event, at time.Time) error {
	if s.attempt.control != nil {
		return s.feed.Publish(ctx, held{s.Sink}, ev, at)
	}
	s.Monitor.IgnoredEvents.Inc()
	return s.feed.Publish(ctx, dropped{}, ev, at)
}

// dropped is a sink that sends nothing, and answers at once. A Feed calls only its Publish, and takes answers from any goroutine.
type dropped struct{ sink.Sink }

func (dropped) Publish(_ context.Context, _ *decode.Event, _ time.Time, done func(error)) error {
	done(nil)
	return nil
}
