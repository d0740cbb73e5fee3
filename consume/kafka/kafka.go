// Package kafka runs the handlers of [subscribe] on Kafka. It is the package [consume] with messages instead of franz-go's records: see there
// for how it commits, and which options of the client it sets.
package kafka

import (
	"context"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/consume"
	"github.com/walferry/walferry/consume/event"
	"github.com/walferry/walferry/consume/subscribe"
)

// sessionTimeout is how long the partitions of a process that has crashed wait for another one. franz-go's default is 45 seconds, and
// Kafka's default for group.min.session.timeout.ms is 6.
const sessionTimeout = 10 * time.Second

// New returns a consumer. The options are for the client of franz-go, at least kgo.SeedBrokers. The topic Config.DeadLetters must exist.
//
// Unless an option says otherwise, the session timeout is 10 seconds, so a restart after a crash takes about that long.
func New(cfg subscribe.Config, handle subscribe.Handler, opts ...kgo.Opt) (subscribe.Consumer, error) {
	var ofRecords consume.Handler
	if handle != nil {
		ofRecords = func(ctx context.Context, r *kgo.Record) error { return handle(ctx, consume.Message(r)) }
	}
	return consumer(consume.New(config(cfg), ofRecords, withDefaults(opts)...))
}

// NewBatch is [New] for a handler of batches.
func NewBatch(cfg subscribe.Config, handle subscribe.BatchHandler, opts ...kgo.Opt) (subscribe.Consumer, error) {
	var ofRecords consume.BatchHandler
	if handle != nil {
		ofRecords = func(ctx context.Context, records []*kgo.Record) error { return handle(ctx, messages(records)) }
	}
	return consumer(consume.NewBatch(config(cfg), ofRecords, withDefaults(opts)...))
}

// Hooks converts hooks for [consume.Config].
func Hooks(h subscribe.Hooks) consume.Hooks {
	converted := consume.Hooks{Result: h.Result, Rebalance: h.Rebalance}
	if h.Call != nil {
		converted.Call = func(ctx context.Context, group string, records []*kgo.Record) (context.Context, func(error)) {
			first := records[0]
			return h.Call(ctx, subscribe.Call{Broker: "kafka", Group: group, Messages: messages(records), Partition: first.Partition, Offset: first.Offset})
		}
	}
	return converted
}

// consumer keeps a nil pointer out of the interface.
func consumer(c *consume.Consumer, err error) (subscribe.Consumer, error) {
	if err != nil {
		return nil, err
	}
	return c, nil
}

func withDefaults(opts []kgo.Opt) []kgo.Opt {
	return slices.Concat([]kgo.Opt{kgo.SessionTimeout(sessionTimeout)}, opts)
}

func messages(records []*kgo.Record) []event.Message {
	all := make([]event.Message, len(records))
	for i, r := range records {
		all[i] = consume.Message(r)
	}
	return all
}

func config(cfg subscribe.Config) consume.Config {
	converted := consume.Config{
		Group: cfg.Group, Topics: cfg.Topics, Concurrency: cfg.Concurrency, BatchSize: cfg.BatchSize, MaxRecords: cfg.MaxRecords, MaxBytes: cfg.MaxBytes,
		MinBackoff: cfg.MinBackoff, MaxBackoff: cfg.MaxBackoff, Attempts: cfg.Attempts, DeadLetters: cfg.DeadLetters,
		Timeout: cfg.Timeout, DrainTimeout: cfg.DrainTimeout, CommitInterval: cfg.CommitInterval, Log: cfg.Log,
	}
	for _, h := range cfg.Hooks {
		converted.Hooks = append(converted.Hooks, Hooks(h))
	}
	return converted
}
