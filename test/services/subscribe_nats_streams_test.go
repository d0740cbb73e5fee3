package services

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/walferry/walferry/consume/event"
	"github.com/walferry/walferry/consume/subscribe"
)

// A subject moves to another stream. The group finishes what the old one has, and ends. So does a group whose wildcard now spans both.
func TestJetStreamSubjectMoves(t *testing.T) {
	j, s := onJetStream(t)
	s.produce(5, 1)
	wide := s.run(j.consumer(subscribe.Config{Group: "wide", Topics: []string{"events.*"}}, func(context.Context, event.Message) error { return nil }))
	i := s.start(subscribe.Config{}, func(ctx context.Context, m event.Message) error {
		select {
		case <-wide.ended:
			return s.note(ctx, m)
		default:
			return subscribe.RetryAfter(time.Second, errors.New("not yet"))
		}
	})
	wide.awaitReady(true)
	i.awaitReady(true)
	_, err := j.js.UpdateStream(t.Context(), jetstream.StreamConfig{Name: "events", Subjects: []string{"events.user"}})
	must(t, err)
	j.create(jetstream.StreamConfig{Name: "orders", Subjects: []string{"events.order"}})
	s.produce(5, 1)
	says(t, wide.result(), "several streams")
	says(t, i.result(), `stream "orders" has the subject now`)
	s.once(5)

	j.forgetPosition()
	i = s.start(subscribe.Config{}, s.note)
	s.await(10)
	must(t, j.js.DeleteStream(t.Context(), "orders"))
	j.create(jetstream.StreamConfig{Name: "renamed", Subjects: []string{"events.order"}})
	says(t, i.result(), `stream "renamed" has the subject now`)
}

// A stream with interest retention acknowledges a dead letter, and drops it.
func TestJetStreamDeadLettersNeedAStreamThatKeepsThem(t *testing.T) {
	j, s := onJetStream(t)
	must(t, j.js.DeleteStream(t.Context(), "dead"))
	log := new(logbook)
	cfg := subscribe.Config{Attempts: 1, MaxBackoff: 100 * time.Millisecond, Log: log.logger()}
	i := s.start(cfg, func(context.Context, event.Message) error { return errors.New("a bug") })
	log.await(t, "no stream has this subject")
	j.create(jetstream.StreamConfig{Name: "dead", Retention: jetstream.InterestPolicy})
	s.produce(1, 1)
	i.awaitStatus("the record keeps its place", func(status subscribe.Status) bool {
		return status.Blocking != nil && strings.Contains(status.Blocking.Error, "needs limits retention")
	})
	must(t, j.js.DeleteStream(t.Context(), "dead"))
	j.create(j.dead.CachedInfo().Config)
	eventually(t, "a dead letter", func() bool { return len(j.deadLetters()) == 1 })
}
