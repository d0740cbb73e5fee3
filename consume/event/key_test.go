package event

import (
	"strings"
	"testing"
	"time"
)

// Inboxes have stored these keys. The hash is that of: printf '42\0OrderPlaced\0{"total": 1}' | sha256sum
func TestInboxKey(t *testing.T) {
	const hash, data = "#h9f6de0187d1c0b0e", `{"total": 1}`
	const envelope = `{"id":"7","type":"OrderPlaced","version":null,"timestamp":"2027-01-01T00:00:00Z","data":` + data + "}"
	for _, c := range []struct{ id, value, want string }{
		{"7", data, "7" + hash},
		{"7", envelope, "7" + hash},
		{"-7", data, "-7" + hash},
		{`"7"`, data, `"7"` + hash},
		{"7" + hash, data, "7" + hash},
		{"0199c2b0-7c2e-7000-8000-000000000001", data, "0199c2b0-7c2e-7000-8000-000000000001"},
		{"7.5", data, "7.5"},
		{"-", data, "-"},
		{"", data, ""},
		{`""`, data, ""},
	} {
		headers := map[string]string{"id": c.id, "eventType": "OrderPlaced", "traceparent": time.Now().String()}
		m := Message{Topic: "replay.orders", Time: time.Now(), Key: []byte("42"), Value: []byte(c.value), Headers: headers}
		e, err := Read(m)
		if err != nil || m.InboxKey() != c.want || e.InboxKey() != c.want {
			t.Errorf("%s: got %q and %q, %v; want %q", c.id, m.InboxKey(), e.InboxKey(), err, c.want)
		}
	}
}

// The first hash is that of: printf 'shop/acme.outbox\0%s\0OrderPlaced\0{"total": 1}' 42 | sha256sum
func TestInboxKeyOfATenant(t *testing.T) {
	headers := map[string]string{"id": "7", "eventType": "OrderPlaced", "walferry-table": "shop/acme.outbox"}
	m := Message{Key: []byte("42"), Value: []byte(`{"total": 1}`), Headers: headers}
	const want = "7#hc172213a1820958e#w9f6de0187d1c0b0e"

	e, err := Read(m)
	if err != nil || m.InboxKey() != want || e.InboxKey() != want {
		t.Errorf("got %q and %q, %v; want %q", m.InboxKey(), e.InboxKey(), err, want)
	}
}

func TestInboxKeysDiffer(t *testing.T) {
	message := func(key, value string, headers ...string) Message {
		m := Message{Key: []byte(key), Value: []byte(value), Headers: map[string]string{"id": "7"}}
		for _, header := range headers {
			name, text, _ := strings.Cut(header, "=")
			m.Headers[name] = text
		}
		return m
	}
	const unreadable = "content-type=application/cloudevents+json"
	seen := map[string]bool{}
	for i, m := range []Message{
		message("a", "b"),
		message("ab", ""),
		message("a", "", "type=b"),
		message("a", `{"schema":"s","table":"orders","id":"7"}`, "walferry-claim-check=1"),
		message("a", `{"schema":"s","table":"payments","id":"7"}`, "walferry-claim-check=1"),
		message("a", "c", unreadable),
		message("a", "d", unreadable),
	} {
		if seen[m.InboxKey()] {
			t.Errorf("message %d has the key of an earlier one", i)
		}
		seen[m.InboxKey()] = true
	}
}
