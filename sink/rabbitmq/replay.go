package rabbitmq

import (
	"context"
	"fmt"
	"strings"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/sink"
)

// createsForReplay reports whether a replay with a prefix creates its exchange, given the option exchange.
func createsForReplay(prefix, live string) bool {
	return prefix != "" && live != "" && !strings.Contains(live, "{") && len(prefix+live) <= config.MaxShortString
}

// prepareReplay creates the exchange of a replay with a prefix, if its name is known and it is missing.
func (c *connection) prepareReplay(ctx context.Context, live string, cfg broker.Config) error {
	exchange := cfg.Route.TopicPrefix + live
	if !createsForReplay(cfg.Route.TopicPrefix, live) {
		return nil
	}
	// A policy may give all exchanges an alternate exchange, whose queues would get the replay. An argument takes precedence over it.
	created, err := c.create(ctx, exchange, amqp.Table{"alternate-exchange": exchange})
	switch {
	case code(err) == amqp.AccessRefused:
		return broker.NewError(
			sink.Fatal, "a replay has an exchange of its own: give the user the permissions configure, write and read on it, or let an administrator create it",
			fmt.Errorf("create exchange %q: %w", exchange, reason(err)),
		)
	case err != nil:
		return c.explain(err)
	case created && cfg.Created != nil:
		cfg.Created("exchange " + exchange + "; the replay waits until a queue is bound to it")
	}
	return nil
}
