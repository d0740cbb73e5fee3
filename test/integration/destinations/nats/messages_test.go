package nats

import (
	"encoding/json"
	"fmt"
	"maps"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/testkit/site"
)

// shown returns the headers of a message without those that vary.
func shown(m jetstream.Msg, varying ...string) string {
	h := maps.Clone(m.Headers())
	for _, name := range append(varying, jetstream.MsgIDHeader, "walferry-position") {
		if h[name] == nil {
			return "it has no " + name
		}
		delete(h, name)
	}
	return fmt.Sprint(h)
}

func TestWhatAConsumerGets(t *testing.T) {
	t.Parallel()
	w := shared(t)
	w.stream(func(c *jetstream.StreamConfig) { c.AllowRollup = true })
	odd := order("müller ", 2)
	odd.Payload, odd.Headers = nil, []decode.Header{
		{Key: "Nats-Rollup", Value: []byte("all")},
		{Key: "Status", Value: []byte("404")},
		{Key: "a:b", Value: []byte("50%")},
		{Key: "note", Value: []byte("a b")},
		{Key: "note", Value: []byte("c\r\nd")},
		{Key: "plain", Value: []byte("50% of it")},
	}
	open(t, w.broker(), w.config()).send(order("a", 1)).flush().send(odd).flush()
	const committed = "2023-11-14T22:13:20Z"
	want := []nats.Header{{"id": {"id-1"}, "walferry-key": {"a"}, "walferry-time": {committed}}, {
		"id": {"id-2"}, "walferry-key": {"m%C3%BCller%20"}, "walferry-tombstone": {"true"}, "plain": {"50% of it"}, "walferry-time": {committed},
		"%4Eats-Rollup": {"all"}, "%53tatus": {"404"}, "a%3Ab": {"50%25"}, "note": {"a%20b", "c%0D%0Ad"},
		"walferry-encoded": {"%4Eats-Rollup %53tatus a%3Ab note walferry-key"},
	}}
	w.holds("a1 ")
	for i, m := range w.stored() {
		if got := shown(m); got != fmt.Sprint(want[i]) {
			t.Errorf("got  %s\nwant %s", got, want[i])
		}
	}
}

func (w *world) awaitMessages(n int) (all []jetstream.Msg) {
	w.t.Helper()
	site.Await(w.t, "messages", func() error {
		if all = w.stored(); len(all) != n {
			return fmt.Errorf("got %d, want %d", len(all), n)
		}
		return nil
	})
	return all
}

// counts runs reconcile, which must end with that code, and checks its totals.
func counts(s *site.Site, code int, flags string, want map[string]int) {
	s.T.Helper()
	var results []struct{ Total map[string]int }
	out := strings.TrimSpace(s.Do(code, "reconcile --json "+flags))
	if !strings.HasPrefix(out, "[") {
		out = "[" + out + "]"
	}
	s.Check(json.Unmarshal([]byte(out), &results))
	for name, n := range want {
		if got, ok := results[0].Total[name]; !ok || got != n {
			s.T.Fatalf("reconcile %s: got %v, want %v", flags, results[0].Total, want)
		}
	}
}

func TestCloudEventsBinding(t *testing.T) {
	t.Parallel()
	for format, want := range map[string]string{
		"cloudevents_binary": "map[ce-datacontenttype:[application/json] ce-source:[/shop] ce-specversion:[1.0] ce-subject:[a%20%E2%82%AC] ce-type:[placed] " +
			"content-type:[application/json] walferry-encoded:[walferry-key] walferry-key:[a%20%E2%82%AC]]",
		"cloudevents_structured": "map[content-type:[application/cloudevents+json] walferry-encoded:[walferry-key] walferry-key:[a%20%E2%82%AC]]",
	} {
		t.Run(format, func(t *testing.T) {
			t.Parallel()
			w := shared(t)
			s := w.site("", "format: "+format+", cloudevents_source: /shop", "")
			s.Do(0, "init")
			s.Run()
			s.Exec(site.InsertOutbox, "a €", "{}")
			varying := []string{"id", "walferry-time"}
			if format == "cloudevents_binary" {
				varying = append(varying, "ce-id", "ce-time")
			}
			if got := shown(w.awaitMessages(1)[0], varying...); got != want {
				t.Errorf("got  %s\nwant %s", got, want)
			}
			counts(s, 0, "", map[string]int{"records": 1, "different": 0, "missing": 0})
		})
	}
}
