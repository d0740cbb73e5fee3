package outbox_test

import (
	"context"
	"maps"
	"testing"

	"github.com/walferry/walferry/outbox"
)

func TestStoredHeaders(t *testing.T) {
	w, err := outbox.New(outbox.Config{Headers: []string{"a", "b", "c"}, FromContext: func(context.Context) map[string]string {
		return map[string]string{"a": "context", "b": "context", "other": "context"}
	}})
	if err != nil {
		t.Fatal(err)
	}
	ctx := outbox.WithHeaders(t.Context(), map[string]string{"b": "stored", "c": "stored", "removed": "stored"})
	want := map[string]string{"a": "context", "b": "stored", "c": "stored"}
	if got := w.Headers(ctx); !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
	r, err := w.Record(ctx, outbox.Event{AggregateType: "order", AggregateID: "1", Type: "Placed", Headers: map[string]string{"c": "event"}})
	if err != nil || r.Headers["a"] != "context" || r.Headers["b"] != "stored" || r.Headers["c"] != "event" {
		t.Errorf("got %v and error %v, want a from the context, the stored b, and c of the event", r.Headers, err)
	}
}
