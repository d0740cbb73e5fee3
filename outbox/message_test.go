package outbox

import (
	"strings"
	"testing"
)

// A message is filled to its last byte, and the next event begins another.
func TestMessageSize(t *testing.T) {
	w, err := New(Config{MessagePrefix: "outbox", Text: true, Headers: []string{"tenant", "trace"}})
	if err != nil {
		t.Fatal(err)
	}
	messages := func(second int) [][]any {
		first := Event{AggregateType: "order", AggregateID: "42", Type: "T", Headers: map[string]string{"tenant": "é"}}
		first.Payload = []byte(strings.Repeat("x", messageSize/2))
		other := Event{AggregateType: "order", AggregateID: "42", Type: "T", Payload: first.Payload[:second]}
		rows, err := w.rows(t.Context(), []Event{first, other})
		if err != nil {
			t.Fatal(err)
		}
		return w.messages(rows)
	}
	content, _ := messages(0)[0][1].([]byte)
	room := messageSize - len(content)
	if full, over := len(messages(room)), len(messages(room+1)); full != 1 || over != 2 {
		t.Errorf("%d messages at the limit and %d above it, want 1 and 2", full, over)
	}
}
