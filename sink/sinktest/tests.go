package sinktest

import (
	"context"
	"errors"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/sink"
)

// testContent checks that topics, keys, values and headers are stored exactly as route.Router builds them.
func testContent(t *testing.T, _ Features, d Destination) {
	cfg := config()
	s, router := open(t, d, cfg), route.New(cfg.Route)
	want := map[string]route.Message{}
	for i, edit := range []func(*decode.Event){
		func(*decode.Event) {},
		func(ev *decode.Event) { ev.AggregateType = []byte("invoice") },
		func(ev *decode.Event) { ev.Payload = nil }, // a tombstone
		func(ev *decode.Event) { ev.Payload = []byte{} },
		func(ev *decode.Event) { ev.Payload, ev.PayloadHex = []byte(`\x00ff0a`), true },
		func(ev *decode.Event) { ev.Payload = []byte("{\"a\": \"<ä \u2028 €>\"}\n") },
		func(ev *decode.Event) { ev.AggregateID, ev.Type, ev.Headers = []byte{}, nil, nil },
		func(ev *decode.Event) { *ev = *order(7, maxRecord-100) },
	} {
		ev := order(i, 0)
		edit(ev)
		var m route.Message
		if err := router.Fill(t.Context(), &m, ev); err != nil {
			t.Fatal(err)
		}
		want[string(ev.ID)] = m
		if err := s.publish(t.Context(), i, ev); err != nil {
			t.Fatal(err)
		}
	}
	s.mustFlush(8)
	stored := append(d.Stored(t, topicOf(cfg, "order")), d.Stored(t, topicOf(cfg, "invoice"))...)
	if len(stored) != len(want) {
		t.Errorf("%d events are stored, want %d", len(stored), len(want))
	}
	for _, got := range stored {
		want := want[headers(&got)["id"]]
		if got.Topic != want.Topic || string(got.Key) != string(want.Key) || string(got.Value) != string(want.Value) ||
			(got.Value == nil) != (want.Value == nil) || !maps.Equal(headers(&got), headers(&want)) {
			t.Errorf("stored %q, want %q", []any{got.Topic, got.Key, got.Value, got.Headers}, []any{want.Topic, want.Key, want.Value, want.Headers})
		}
	}
}

func headers(m *route.Message) map[string]string {
	headers := map[string]string{}
	for _, h := range m.Headers {
		headers[h.Key] = string(h.Value)
	}
	return headers
}

// testOrder checks that events with the same key stay in order, and that each is stored once.
func testOrder(t *testing.T, f Features, d Destination) {
	const n = 5000
	cfg := config()
	s := open(t, d, cfg)
	s.mustPublish(0, n)
	s.mustFlush(n)
	stored := d.Stored(t, topicOf(cfg, "order"))
	mustStore(t, f, stored, 0, n)
	if len(stored) != n {
		t.Errorf("%d events are stored, want %d", len(stored), n)
	}
}

// testConfirmsOnlyWhatIsStored checks that a sink reports success only after the destination acknowledges. A new sink can resend the other events.
func testConfirmsOnlyWhatIsStored(t *testing.T, f Features, d Destination) {
	cfg := config()
	s := open(t, d, cfg)
	s.mustPublish(0, 10)
	s.mustFlush(10)
	resume := d.Pause()
	s.mustPublish(10, 20)
	s.FlushLinger()
	<-time.After(moment)
	if confirmed := s.confirmed.Load(); confirmed != 10 {
		t.Errorf("%d events are confirmed, the destination has acknowledged 10", confirmed)
	}
	s.Close()
	s.mustHaveEnded(20)
	for i := 10; i < 20; i++ {
		if s.ends[i] == nil {
			t.Errorf("event %d is confirmed although the destination has not acknowledged it", i)
		}
	}
	resume()
	next := open(t, d, cfg)
	for i := 10; i < 30; i++ {
		if err := next.publish(t.Context(), i-10, order(i, 0)); err != nil {
			t.Fatal(err)
		}
	}
	next.mustFlush(20)
	for i, copies := range mustStore(t, f, d.Stored(t, topicOf(cfg, "order")), 0, 30) {
		if copies > 1 && (i < 10 || i >= 20) {
			t.Errorf("event %d is stored %d times", i, copies)
		}
	}
}

// testBackPressure checks that Publish blocks while the sink's buffer is full, and continues once the destination acknowledges events again.
func testBackPressure(t *testing.T, _ Features, d Destination) {
	const n, size = 50, 10 << 10
	s := open(t, d, config())
	s.mustPublish(0, 1)
	s.mustFlush(1)
	resume := d.Pause()
	published, atLimit := 1, 0
	resumed := make(chan struct{})
	time.AfterFunc(moment, func() {
		defer close(resumed)
		atLimit = int(s.accepted.Load()) - 1
		resume()
	})
	for ; published < n; published++ {
		if err := s.publish(t.Context(), published, order(published, size)); err != nil {
			t.Fatal(err)
		}
	}
	<-resumed
	if atLimit < 2 || atLimit > 8 {
		t.Errorf("%d events of 10 KiB went into a buffer of 64 KiB", atLimit)
	}
	s.mustFlush(n)
}

// testPublishEndsWithItsContext checks that a Publish call that is blocked on a full buffer returns when its context ends.
func testPublishEndsWithItsContext(t *testing.T, _ Features, d Destination) {
	s := open(t, d, config())
	s.mustPublish(0, 1)
	s.mustFlush(1)
	defer d.Pause()()
	ctx, cancel := context.WithTimeout(t.Context(), moment)
	defer cancel()
	published := 1
	for ctx.Err() == nil && s.publish(ctx, published, order(published, 10<<10)) == nil {
		published++
	}
	if deadline, _ := ctx.Deadline(); time.Since(deadline) > patience {
		t.Errorf("Publish returned %s after the end of its context", time.Since(deadline))
	}
	if published > 9 {
		t.Errorf("%d events of 10 KiB went into a buffer of 64 KiB", published-1)
	}
	s.Close()
	s.mustHaveEnded(published)
}

// testPoison checks that Publish returns an error for an event that can never be published. Earlier and later events must be unaffected.
func testPoison(t *testing.T, f Features, d Destination) {
	cfg := config()
	s := open(t, d, cfg)
	s.mustPublish(0, 10)
	for _, ev := range []*decode.Event{order(10, maxRecord), order(10, 0)} {
		if len(ev.Payload) < maxRecord {
			ev.AggregateType = []byte("not a topic")
		}
		if err := s.publish(t.Context(), 10, ev); !isPoison(err) {
			t.Errorf("publish an event that no destination may get: %v, want a *route.PoisonError", err)
		}
	}
	if err := s.Failed(); err != nil {
		t.Errorf("Failed: %v", err)
	}
	s.mustPublish(10, 20)
	s.mustFlush(20)
	mustStore(t, f, d.Stored(t, topicOf(cfg, "order")), 0, 20)
}

func isPoison(err error) bool {
	_, ok := errors.AsType[*route.PoisonError](err)
	return ok
}

// testRejected checks that the sink fails when the destination rejects an event, and publishes nothing afterwards.
func testRejected(t *testing.T, f Features, d Destination) {
	cfg := config()
	rejection := d.Reject(t, topicOf(cfg, "refund"))
	s := open(t, d, cfg)
	s.mustPublish(0, 10)
	s.mustFlush(10)
	ev := order(10, 0)
	ev.AggregateType = []byte("refund")
	if err := s.publish(t.Context(), 10, ev); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	err := s.Flush(ctx)
	s.mustHaveEnded(11)
	if !errors.Is(s.ends[10], rejection) || !errors.Is(err, rejection) || !errors.Is(s.Failed(), rejection) {
		t.Errorf("done got %v, Flush returns %v, Failed %v, want the destination's error: %v", s.ends[10], err, s.Failed(), rejection)
	}
	if f.NamesEvent {
		want := order(10, 0)
		named, ok := errors.AsType[*sink.PublishError](s.ends[10])
		if !ok || named.EventRef != route.Ref(want, topicOf(cfg, "refund")) ||
			!strings.Contains(named.Error(), want.Position.String()) || !strings.Contains(named.Error(), named.Topic) {
			t.Errorf("%v does not name its event", s.ends[10])
		}
	}
	if err := s.publish(t.Context(), 11, order(11, 0)); !errors.Is(err, rejection) {
		t.Errorf("an event after the rejected one was published: %v", err)
	}
	s.Close()
	s.mustHaveEnded(11)
	if stored := d.Stored(t, topicOf(cfg, "order")); len(stored) != 10 {
		t.Errorf("%d events are stored, want the 10 before the rejected one", len(stored))
	}
	if stored := d.Stored(t, topicOf(cfg, "refund")); len(stored) != 0 {
		t.Errorf("%d rejected events are stored", len(stored))
	}
}

// testLostAnswer checks that, after a lost acknowledgement, the sink either retries successfully or reports the event as failed.
func testLostAnswer(t *testing.T, f Features, d Destination) {
	cfg := config()
	s := open(t, d, cfg)
	s.mustPublish(0, 10)
	s.mustFlush(10)
	lost := d.LoseAnswer()
	s.mustPublish(10, 11)
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	err := s.Flush(ctx)
	s.mustHaveEnded(11)
	if !lost() {
		t.Fatal("no answer was lost: this test shows nothing")
	}
	if f.Deduplicates != (err == nil) || err != s.ends[10] { //nolint:errorlint // the very same error
		t.Errorf("Flush returns %v, done got %v", err, s.ends[10])
	}
	s.Close()
	next := open(t, d, cfg)
	first := 11
	if err != nil {
		first = 10
	}
	for i := first; i < 20; i++ {
		if err := next.publish(t.Context(), i-first, order(i, 0)); err != nil {
			t.Fatal(err)
		}
	}
	next.mustFlush(20 - first)
	stored := d.Stored(t, topicOf(cfg, "order"))
	mustStore(t, f, stored, 0, 20)
	if f.Deduplicates && len(stored) != 20 {
		t.Errorf("%d events are stored, want 20", len(stored))
	}
}

// testFlush checks that Flush waits until every event's done callback has run, or its context ends. The sink must remain usable after a timeout.
func testFlush(t *testing.T, _ Features, d Destination) {
	s := open(t, d, config())
	s.mustFlush(0)
	s.mustPublish(0, 10)
	s.mustFlush(10)
	resume := d.Pause()
	s.mustPublish(10, 20)
	ctx, cancel := context.WithTimeout(t.Context(), moment)
	defer cancel()
	if err := s.Flush(ctx); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("Flush returns %v although the destination has acknowledged nothing", err)
	}
	resume()
	s.mustFlush(20)
}

// testFlushLinger checks that FlushLinger sends the events that are held for batching, without waiting for their acknowledgement.
func testFlushLinger(t *testing.T, _ Features, d Destination) {
	s := open(t, d, config())
	s.mustPublish(0, 10)
	s.mustFlush(10)
	resume := d.Pause()
	for i := 10; i < 20; i++ {
		s.mustPublish(i, i+1)
		s.FlushLinger()
	}
	resume()
	tick := time.NewTicker(time.Millisecond)
	defer tick.Stop()
	for late := time.After(patience); s.confirmed.Load() < 20; {
		select {
		case <-tick.C:
		case <-late:
			t.Fatalf("%d of 20 events are confirmed %s after FlushLinger", s.confirmed.Load(), patience)
		}
	}
}

// testClose checks that Close fails all unacknowledged events, and returns only after their done callbacks have run.
func testClose(t *testing.T, _ Features, d Destination) {
	const n = 20
	s := open(t, d, config())
	s.mustPublish(0, 10)
	s.mustFlush(10)
	defer d.Pause()()
	s.slow = 5 * time.Millisecond
	s.mustPublish(10, n)
	s.Close()
	s.mustHaveEnded(n)
	for i := 10; i < n; i++ {
		if s.ends[i] == nil {
			t.Errorf("event %d is confirmed although the destination has acknowledged nothing", i)
		}
	}
	s.Close() // a second Close must be harmless
	s.mustHaveEnded(n)
}
