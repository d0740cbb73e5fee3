package services

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/walferry/walferry/consume/event"
	"github.com/walferry/walferry/consume/natsjs"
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

// A running group stops where the stream begins to store its events under other subjects.
func TestJetStreamGetsASubjectTransform(t *testing.T) {
	j, s := onJetStream(t)
	s.produce(5, 1)
	i := s.start(subscribe.Config{}, s.note)
	s.await(5)
	cfg := j.events.CachedInfo().Config
	cfg.SubjectTransform = &jetstream.SubjectTransformConfig{Source: "events.>", Destination: "events.{{partition(2)}}.>"}
	_, err := j.js.UpdateStream(t.Context(), cfg)
	must(t, err)
	s.produce(5, 1)
	says(t, i.result(), "events.0.> to events.1.>")
	equal(t, "the position", j.position("billing.events.order"), 6)
}

// The stream no longer has the part of a running group, which waits for it.
func TestJetStreamLosesAPart(t *testing.T) {
	j, s := onJetStream(t)
	divide := func(destination string) {
		cfg := j.events.CachedInfo().Config
		cfg.SubjectTransform = &jetstream.SubjectTransformConfig{Source: "events.>", Destination: destination}
		_, err := j.js.UpdateStream(t.Context(), cfg)
		must(t, err)
	}
	divide("part.{{partition(1)}}.>")
	s.produce(5, 1)
	i := s.run(j.consumer(subscribe.Config{Group: "billing", Topics: []string{"part.0.order"}, Log: new(logbook).logger()}, s.note))
	s.await(5)
	divide("shard.{{partition(1)}}.>")
	s.produce(5, 1)
	eventually(t, "the part is missed", func() bool { return strings.Contains(fmt.Sprint(i.Ready()), "no stream has this subject") })
	i.stop()
	equal(t, "the position", j.position("billing.part.0.order"), 6)
}

// position returns the sequence that is stored for a key of the bucket.
func (j *jetStream) position(key string) int {
	bucket, err := j.js.KeyValue(j.t.Context(), natsjs.Bucket)
	must(j.t, err)
	entry, err := bucket.Get(j.t.Context(), key)
	must(j.t, err)
	var stored struct{ Sequence int }
	must(j.t, json.Unmarshal(entry.Value(), &stored))
	return stored.Sequence
}
