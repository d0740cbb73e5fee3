package services

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/consume"
)

// mustFail waits for Run to end with an error that has text.
func (m *member) mustFail(t *testing.T, text string) {
	t.Helper()
	select {
	case err := <-m.result:
		if err == nil || !strings.Contains(err.Error(), text) {
			t.Errorf("Run: %v", err)
		}
	case <-time.After(patience):
		t.Fatalf("Run does not end: %+v", m.Status())
	}
}

// A topic that was deleted and created again has another ID, and the client would ask for the old one for ever.
func TestConsumeTopicCreatedAgain(t *testing.T) {
	t.Parallel()
	s := newStream(t, 1)
	handle := func(_ context.Context, r *kgo.Record) error { s.note(r, 1); return nil }
	s.produce(0, 10, 1)
	m := s.start(consume.Config{}, handle)
	eventually(t, "all records are handled", func() bool { n, _ := s.count(); return n == 10 })
	if _, err := s.admin.DeleteTopics(t.Context(), s.name); err != nil {
		t.Fatal(err)
	}
	s.client.PurgeTopicsFromClient(s.name)
	eventually(t, "the topic exists again", func() bool {
		_, err := s.admin.CreateTopic(t.Context(), 1, 1, nil, s.name)
		return err == nil
	})
	m.mustFail(t, "created again")
	s.produce(10, 25, 1)
	m = s.start(consume.Config{}, handle)
	eventually(t, "the new topic is read", func() bool { n, _ := s.count(); return n == 15 }) // its offsets begin at 0 again
	m.stop(t)
}

// A service may start before its topic exists: walferry creates it with the first event.
func TestConsumeBeforeTheTopicExists(t *testing.T) {
	t.Parallel()
	s := newStream(t, 1)
	topic := s.name + ".later"
	m := s.start(consume.Config{}, func(_ context.Context, r *kgo.Record) error { s.note(r, 1); return nil }, kgo.ConsumeTopics(topic))
	<-time.After(3 * time.Second)
	s.create(topic, 1, nil)
	if err := s.client.ProduceSync(t.Context(), &kgo.Record{Topic: topic, Value: []byte("0")}).FirstErr(); err != nil {
		t.Fatal(err)
	}
	start := time.Now()
	eventually(t, "the record is handled", func() bool { n, _ := s.count(); return n == 1 })
	t.Logf("after %v", time.Since(start))
	m.stop(t)
}
