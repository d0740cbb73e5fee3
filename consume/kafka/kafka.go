// Package kafka runs the handlers of [subscribe] on Kafka. It is the package [consume] with messages instead of franz-go's records: see there
// for how it commits, and which options of the client it sets.
//
// Create a consumer with [New], and call its Run method. The instances of a group share the partitions, and store their progress as
// committed offsets. A new group begins with the oldest records, unless you set kgo.ConsumeStartOffset. Partitions and topics that are
// added later are found within seconds, and are read from their first record.
//
// After a crash, the partitions of an instance wait for the session timeout. A restarted process avoids that wait if it has a
// kgo.InstanceID that is unique and stays the same across restarts.
//
// Run returns an error if Kafka refuses the login, or if records were deleted before the group handled them.
//
// Kafka deletes the offsets of a group that has been stopped for offsets.retention.minutes, by default 7 days. The group
// then looks like a new one, so Run cannot return that error. A group without offsets logs where it begins, as a warning
// if that is above offset 0.
//
// # The topic of dead letters
//
// The consumer checks the topic Config.DeadLetters when it starts, and before it writes there.
//
//   - It creates a missing topic with one partition, up to three replicas, unlimited retention, and room for records of 64 MiB.
//     If the cluster refuses that size, the topic gets the limit of the topics that the consumer reads.
//   - If the topic only inherits a max.message.bytes below that of those topics, the consumer tries to raise it at its start.
//   - If the topic only inherits a limit from the brokers, the consumer sets retention.ms=-1, retention.bytes=-1 or
//     cleanup.policy=delete. What is set on the topic itself stays, so set retention.ms there if dead letters should expire.
//   - If Kafka refuses that, a record that is given up keeps its place, and the error has the command to run. Other keys continue.
//     A topic that has its own retention.ms is then used as it is.
//   - A consumer that may not read the topic's settings uses the topic as it is.
//
// If you delete the topic, restart the consumers that have written to it.
//
// # Replaying dead letters
//
// `walferry dlq replay` writes to the topic GROUP.replay. If that topic is missing, the command creates it with the size limit of the
// original topics, and the brokers' default retention. The group must read the replayed dead letters within that time. The guide
// "Services in Go" lists the ACLs.
//
//   - Dead letters are replayed in the order of their original partitions and offsets. Replay them before you add partitions to a topic or
//     recreate it. Otherwise newer dead letters of a key may arrive first.
//   - If a value was too large for its dead letter, the command reads the value from the original topic.
//   - A replay adds a mark to the partition of the dead letters, so that no later one sends them again, and `walferry dlq list` leaves
//     them out. Consumers of this module skip the marks. Other readers know them by the eventType walferry-replayed.
//   - To replay all of them again, delete the consumer group GROUP.replay and the topic of that name. Then write a record with the key
//     walferry-replayed:GROUP and the value 0 to each partition of the dead letters.
//   - An interrupted replay continues where it has stopped, if the command may read the topic GROUP.replay.
//   - Above 2 MiB, the command sorts the dead letters in temporary files, so TMPDIR needs room for all of them.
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

// New returns a consumer. The options are for the client of franz-go, at least kgo.SeedBrokers.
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
