package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/testkit/servers"
)

// The brokers besides Kafka. Each is also the name of a backlog, and of walferry as a contestant that publishes there.
const (
	natsName = "nats"
	rabbitMQ = "rabbitmq"
)

// An outlet is a broker that contestants publish to. Each run gets a topic, with whatever stores its records.
type outlet interface {
	// create returns when the topic can be written to.
	create(ctx context.Context, topic string) error
	count(ctx context.Context, topic string) (int64, error)
	remove(ctx context.Context, topic string) error
	// family returns when the topics of a workload can be written to.
	family(ctx context.Context, name string, w workload) (family, error)
	// Addr is host:port of the server.
	Addr() string
	// addr is what a client connects to.
	addr() string
	// walferryKeys and debeziumKeys configure those two for the broker.
	walferryKeys() string
	debeziumKeys(topic string) string
	PID() int
}

// outlet returns a broker, which it starts when it is first needed.
func (h *harness) outlet(ctx context.Context, name string) (o outlet, err error) {
	if o = h.outlets[name]; o != nil {
		return o, nil
	}
	var stop func() error
	switch name {
	case natsName:
		o, stop, err = startNATS(ctx, h.say)
	case rabbitMQ:
		o, stop, err = startRabbit(ctx)
	case webhookName, webhookBatches:
		o, stop = startEndpoint(name)
	case sqsName, sqsStandard, snsName:
		o, stop, err = startQueue(name)
	default:
		return kafkaOutlet{h.bed.kafka, h.client}, nil
	}
	if err != nil {
		return nil, err
	}
	h.outlets[name], h.bed.others = o, append(h.bed.others, stop)
	return o, nil
}

type kafkaOutlet struct {
	*servers.Broker
	client *kgo.Client
}

func (k kafkaOutlet) create(ctx context.Context, topic string) error {
	if _, err := kadm.NewClient(k.client).CreateTopic(ctx, partitions, 1, nil, topic); err != nil {
		return fmt.Errorf("create topic %s: %w", topic, err)
	}
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	var last error
	err := poll(ctx, 20*time.Millisecond, func() (bool, error) {
		_, last = k.count(ctx, topic)
		return last == nil, nil
	})
	return errors.Join(err, last)
}

func (k kafkaOutlet) count(ctx context.Context, topic string) (int64, error) {
	return countRecords(ctx, k.client, topic)
}

func (k kafkaOutlet) remove(ctx context.Context, topic string) error {
	_, err := kadm.NewClient(k.client).DeleteTopic(ctx, topic)
	return err
}

func (k kafkaOutlet) addr() string         { return k.Addr() }
func (k kafkaOutlet) walferryKeys() string { return kafkaKeys(k.Addr()) }

// kafkaKeys has the codec that the peers are given.
func kafkaKeys(broker string) string {
	return fmt.Sprintf("kafka: {brokers: [%q], compression: lz4, tls: {enabled: false}}\n", broker)
}

func (k kafkaOutlet) debeziumKeys(string) string {
	return `debezium.sink.type=kafka
debezium.sink.kafka.producer.bootstrap.servers=` + k.Addr() + `
debezium.sink.kafka.producer.key.serializer=org.apache.kafka.common.serialization.StringSerializer
debezium.sink.kafka.producer.value.serializer=org.apache.kafka.common.serialization.StringSerializer
debezium.sink.kafka.producer.acks=all
debezium.sink.kafka.producer.compression.type=lz4
debezium.sink.kafka.producer.linger.ms=5
debezium.sink.kafka.producer.batch.size=1000000
debezium.sink.kafka.producer.buffer.memory=134217728
`
}

// awaitRecords returns when the topic has all events of the run.
func awaitRecords(ctx context.Context, r run, first func()) error {
	ctx, cancel := context.WithTimeoutCause(ctx, 10*time.Minute, errors.New("that takes longer than ten minutes"))
	defer cancel()
	var seen int64
	err := poll(ctx, 50*time.Millisecond, func() (bool, error) {
		records, err := r.out.count(ctx, r.id)
		if records > 0 && seen == 0 {
			first()
		}
		seen = records
		return records >= r.events, err
	})
	if err != nil {
		return fmt.Errorf("topic %s has %d records of %d: %w", r.id, seen, r.events, err)
	}
	return nil
}

// awaitAll is awaitRecords for a contestant whose start counts.
func awaitAll(ctx context.Context, r run, _ func()) error { return awaitRecords(ctx, r, func() {}) }

// outage is how long a broker is away. walferry fills its buffers in a fraction of that.
const outage = 5 * time.Second

// awaitAfterOutage is awaitAll, but freezes the broker for a while as soon as it has a record.
func awaitAfterOutage(ctx context.Context, r run, _ func()) error {
	var records int64
	err := poll(ctx, 10*time.Millisecond, func() (_ bool, err error) {
		records, err = r.out.count(ctx, r.id)
		return records > 0, err
	})
	if err != nil {
		return err
	}
	if records > r.events/2 {
		return errors.New("most events were delivered before the broker was frozen: use more --events")
	}
	server := r.out.(interface {
		Freeze() error
		Thaw() error
	})
	if err := errors.Join(server.Freeze(), wait(ctx, outage), server.Thaw()); err != nil {
		return err
	}
	return awaitAll(ctx, r, nil)
}
