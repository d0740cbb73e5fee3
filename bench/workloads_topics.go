package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/nats-io/nats.go/jetstream"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
)

// topicPrefix comes before the aggregate type in the default topics of walferry and Debezium.
const topicPrefix = "outbox.event."

// family is the topics of a trial: those of the aggregate types NAME.0, NAME.1 and so on.
type family struct {
	name   string
	topics int // at most
	count  func(context.Context) (int64, error)
	remove func(context.Context) error
	// sample counts the records of one topic. It is nil unless counting all is much work for the broker.
	sample func(context.Context) (int64, error)
}

// familyIn returns a family whose records are all in the stream or queue with its name.
func familyIn(o outlet, name string) family {
	return family{
		name: name, topics: keys,
		count:  func(ctx context.Context) (int64, error) { return o.count(ctx, name) },
		remove: func(ctx context.Context) error { return o.remove(ctx, name) },
	}
}

func (n natsOutlet) family(ctx context.Context, name string, _ workload) (family, error) {
	_, err := n.js.CreateStream(ctx, jetstream.StreamConfig{ // as `walferry init` would
		Name: name, Subjects: []string{topicPrefix + ">"}, Discard: jetstream.DiscardNew, AllowAtomicPublish: true,
	})
	return familyIn(n, name), err
}

func (r rabbitOutlet) family(_ context.Context, name string, _ workload) (family, error) {
	_, err := r.channel.QueueDeclare(name, true, false, false, false, amqp.Table{amqp.QueueTypeArg: amqp.QueueTypeQuorum})
	if err == nil {
		err = r.channel.QueueBind(name, topicPrefix+name+".*", exchange, false, nil)
	}
	return familyIn(r, name), err
}

// family deletes no topics, and gives many trials the same ones, because Kafka would be busy with them during the next trial.
func (k kafkaOutlet) family(ctx context.Context, name string, w workload) (family, error) {
	f, each := family{name: name, topics: 1, remove: func(context.Context) error { return nil }}, int32(partitions)
	if w.topics {
		f.topics, each = kafkaTopics, 1
	}
	if w.topics && !w.missing {
		f.name = "many"
	}
	var names []string
	for i := range f.topics {
		names = append(names, fmt.Sprintf("%s%s.%d", topicPrefix, f.name, i))
	}
	const ahead = 50 // missing topics come into being in their order, and asking for all of them would keep the broker busy
	reach := len(names)
	f.count = func(ctx context.Context) (int64, error) {
		records, ready, err := k.countAll(ctx, names[:min(reach, len(names))])
		reach = max(reach, ready+ahead)
		return records, err
	}
	if w.missing {
		reach = ahead
		return f, nil
	}
	if w.topics {
		f.sample = func(ctx context.Context) (int64, error) { return k.count(ctx, names[len(names)-1]) }
	}
	created, err := kadm.NewClient(k.client).CreateTopics(ctx, each, 1, nil, names...)
	if err = errors.Join(err, created.Error()); err != nil && !errors.Is(err, kerr.TopicAlreadyExists) {
		return f, fmt.Errorf("create the topics %s*: %w", strings.TrimSuffix(names[0], "0"), err)
	}
	ctx, cancel := context.WithTimeout(ctx, 5*time.Minute)
	defer cancel()
	return f, poll(ctx, 100*time.Millisecond, func() (bool, error) {
		_, ready, err := k.countAll(ctx, names)
		return ready == f.topics*int(each), err
	})
}

// countAll returns the records of topics, and how many partitions have answered. The others do not exist yet.
func (k kafkaOutlet) countAll(ctx context.Context, names []string) (records int64, ready int, err error) {
	listed, err := kadm.NewClient(k.client).ListEndOffsets(ctx, names...)
	listed.Each(func(o kadm.ListedOffset) {
		if o.Err == nil {
			records, ready = records+o.Offset, ready+1
		}
	})
	if _, some := errors.AsType[*kadm.ShardErrors](err); some {
		err = nil
	}
	return records, ready, err
}
