package downstream

import (
	"context"
	"errors"
	"time"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/sink"
)

const (
	maxControls = 5           // events that one session sends in place of the suspect
	controlWait = time.Second // for the next of them
	maxHeldKeys = 10_000
)

var errControlOver = errors.New("other events were tried in its place")

// control is the rest of a session that holds the suspect back, to see whether the broker takes similar events.
//
// The source gets no acknowledgement from the suspect on, so it confirms and marks none of these events, and a later session sends them again.
// Only the first event of a key is sent, so the order of keys is kept.
type control struct {
	router     *route.Router
	topic      string          // of the suspect; see topicOf
	keys       map[string]bool // hashes of the keys that have a held event
	timer      *time.Timer     // ends the session
	passed     int             // how many events the broker has taken in place of the suspect
	unanswered event.Position  // the event that is in flight, or has failed
}

// held is a sink that sends nothing, and never answers.
type held struct{ sink.Sink }

func (held) Publish(context.Context, *decode.Event, time.Time, func(error)) error { return nil }

// beginControl holds back the suspect, once the events before it are acknowledged.
func (s *Session) beginControl(ctx context.Context, suspect *decode.Event, at time.Time) error {
	if err := s.feed.AwaitAcks(ctx); err != nil {
		return err
	}
	c := &control{router: route.New(s.DB.RouteConfig()), keys: map[string]bool{}}
	c.topic = c.topicOf(suspect)
	c.timer = time.AfterFunc(controlWait, func() { s.Fail(errControlOver) })
	c.hold(suspect)
	s.attempt.control = c
	return s.feed.Publish(ctx, held{s.Sink}, suspect, at)
}

// sendControl holds back an event after the suspect. It sends a copy if that can show whether the suspect's topic works.
func (s *Session) sendControl(ctx context.Context, ev *decode.Event, at time.Time) error {
	c := s.attempt.control
	if err := s.feed.Publish(ctx, held{s.Sink}, ev, at); err != nil {
		return err
	}
	firstOfKey := c.hold(ev)
	suitable := firstOfKey && !s.search.failed[ev.Position] && c.topicOf(ev) == c.topic
	if !suitable {
		return nil
	}
	if inTime := c.timer.Stop(); !inTime {
		return nil
	}
	c.unanswered = ev.Position
	err := s.Sink.Publish(ctx, ev, at, func(error) {}) // Flush reports the error
	if err == nil {
		err = s.Sink.Flush(ctx)
	}
	switch {
	case err == nil:
		c.passed++
	case !match.Of[*route.PoisonError](err) || s.Sink.Failed() != nil:
		return err
	}
	c.unanswered = event.Position{}
	if c.passed == maxControls {
		s.Fail(errControlOver)
	} else {
		c.timer.Reset(controlWait)
	}
	return nil
}

// hold notes the key of an event, and reports whether the event may be sent before those that are held.
func (c *control) hold(ev *decode.Event) (first bool) {
	if ev.AggregateID == nil {
		return true
	}
	key := state.Hash(ev.AggregateID)
	if c.keys[key] || len(c.keys) >= maxHeldKeys {
		return false
	}
	c.keys[key] = true
	return true
}

// topicOf returns the topic that an event would have with a fixed key and id. If each key has a topic, events of other keys are similar enough.
func (c *control) topicOf(ev *decode.Event) string {
	similar := *ev
	similar.ID = []byte("0")
	similar.AggregateID = []byte("0")
	topic, err := c.router.Topic(&similar)
	if err != nil { // allowed_topics may list the keys
		topic, _ = c.router.Topic(ev)
	}
	return topic
}
