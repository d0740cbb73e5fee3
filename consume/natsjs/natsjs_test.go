package natsjs

import (
	"context"
	"strings"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/walferry/walferry/consume/event"
	"github.com/walferry/walferry/consume/subscribe"
)

func TestNewChecksSubjects(t *testing.T) {
	for _, c := range []struct{ topics, dead, want string }{
		{"a.*,a.b.c,b.>", "b", ""},
		{"a..b", "", "not a subject"},
		{"a.>.b", "", "not a subject"},
		{"a.*,*.b", "", "overlaps"},
		{"a.>", "a.dead.letters", "come back"},
		{"a", "dead.*", "without wildcards"},
	} {
		cfg := subscribe.Config{Group: "g", Topics: strings.Split(c.topics, ","), DeadLetters: c.dead}
		_, err := New(cfg, func(context.Context, event.Message) error { return nil }, struct{ jetstream.JetStream }{})
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%+v: got %v", c, err)
		}
	}
}

// The keys are stored, so they must not change.
func TestKeys(t *testing.T) {
	if got, want := keyOf("bill.ü=", "outbox.event.>"), "bill=2E=C3=BC=3D.outbox.event.=3E"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
