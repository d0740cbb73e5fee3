package rabbitmq

import (
	"context"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/walferry/walferry/consume/event"
	"github.com/walferry/walferry/consume/subscribe"
)

func TestNewRefuses(t *testing.T) {
	for want, change := range map[string]func(*subscribe.Config, *Options){
		"must be such as":   func(_ *subscribe.Config, o *Options) { o.URL = "amqp://user:secret@host:port/" },
		"for a cluster":     func(_ *subscribe.Config, o *Options) { o.URL = "amqp://user:secret@host:5672,/" },
		"Recovery":          func(_ *subscribe.Config, o *Options) { o.Client.Recovery = &amqp.Recovery{} },
		"cannot limit":      func(c *subscribe.Config, _ *Options) { c.MaxBytes = 1 << 20 },
		"at most 65535":     func(c *subscribe.Config, _ *Options) { c.MaxRecords = 1 << 16 },
		"queue of its own":  func(c *subscribe.Config, _ *Options) { c.DeadLetters = c.Group },
		`uses "billing.top`: func(c *subscribe.Config, _ *Options) { c.DeadLetters = "billing.topics" },
		"more than 255":     func(c *subscribe.Config, _ *Options) { c.Group = strings.Repeat("g", 250) },
		"not a binding key": func(c *subscribe.Config, _ *Options) { c.Topics = []string{"outbox.>"} },
	} {
		cfg, opts := subscribe.Config{Group: "billing", Topics: []string{"outbox.#"}}, Options{URL: "amqp://host/"}
		change(&cfg, &opts)
		_, err := New(cfg, func(context.Context, event.Message) error { return nil }, opts)
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "secret") {
			t.Errorf("got %v, want %q and no password", err, want)
		}
	}
}
