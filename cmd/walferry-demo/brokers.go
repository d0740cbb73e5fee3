package main

import (
	"context"
	"errors"
	"fmt"
	"net/http/httptest"
	"strings"

	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/walferry/walferry/internal/testkit/demo"
	"github.com/walferry/walferry/internal/testkit/queues"
	"github.com/walferry/walferry/internal/testkit/servers"
)

// The values of --sink.
const (
	kafka    = "kafka"
	nats     = "nats"
	rabbitMQ = "rabbitmq"
	webhook  = "webhook"
	sqs      = "sqs"
)

// brokerName returns the name of a value of --sink in a sentence, or "" if there is no such broker.
func brokerName(sink string) string {
	return map[string]string{kafka: "Kafka", nats: "NATS JetStream", rabbitMQ: "RabbitMQ", webhook: "an HTTP endpoint", sqs: "an SQS queue"}[sink]
}

// startBroker starts a broker of the demo's own. Its data is never kept.
func (p *place) startBroker(ctx context.Context, say func(string, ...any)) (err error) {
	switch p.sink {
	case nats:
		server, err := servers.NATS(ctx, servers.NATSOptions{Say: func(format string, args ...any) { say("nats      "+format, args...) }})
		if err != nil {
			return err
		}
		p.later(func(context.Context) error { return server.Close() })
		p.url = server.URL()
		say("nats      version %s runs with JetStream, on %s", strings.TrimPrefix(servers.NATSVersion, "v"), server.Nodes[0].Addr())
	case rabbitMQ:
		say("rabbitmq  starting")
		server, err := servers.RabbitMQ(ctx, servers.RabbitOptions{})
		if err != nil {
			return err
		}
		p.later(func(context.Context) error { return server.Close() })
		p.url = server.URL()
		say("rabbitmq  runs, on %s", server.Addr())
	case webhook:
		server := httptest.NewServer(&p.endpoint)
		p.later(func(context.Context) error { server.Close(); return nil })
		p.url = server.URL
		say("webhook   a receiver in this process verifies the signatures, on %s", p.url)
	case sqs:
		return p.startQueues(ctx, say)
	default:
		if p.cluster, err = kfake.NewCluster(kfake.NumBrokers(1)); err != nil {
			return fmt.Errorf("start an in-process Kafka: %w", err)
		}
		p.later(func(context.Context) error { p.cluster.Close(); return nil })
		p.brokers = p.cluster.ListenAddrs()
		say("kafka     in this process, on %s", strings.Join(p.brokers, ","))
	}
	return nil
}

// startQueues starts ElasticMQ, with a queue for the events and one for their replay.
func (p *place) startQueues(ctx context.Context, say func(string, ...any)) error {
	if err := queues.InventLogin(); err != nil {
		return err
	}
	say("sqs       starting ElasticMQ, which stands in for Amazon SQS")
	server, err := servers.ElasticMQ(ctx)
	if err != nil {
		return err
	}
	p.later(func(context.Context) error { return server.Close() })
	p.queues = map[string]*queues.Queue{}
	for topic, name := range map[string]string{p.topic(): "events", replayPrefix + p.topic(): "replays"} {
		if p.queues[topic], err = queues.Create(ctx, server.URL(), name+".fifo"); err != nil {
			return err
		}
	}
	p.url = p.queues[p.topic()].URL
	say("sqs       runs, with the queue %s", p.url)
	return nil
}

// consumer returns a consumer of a topic, which the caller must close. With RabbitMQ it binds the topic's queue.
func (p *place) consumer(ctx context.Context, topic string) (c demo.Consumer, err error) {
	switch p.sink {
	case nats:
		c.Reader, err = demo.ReadNATS(ctx, p.url, topic)
	case rabbitMQ:
		c.Reader, err = demo.ReadRabbitMQ(p.url, topic)
	case webhook:
		c.Reader = demo.ReadEndpoint(&p.endpoint, topic)
	case sqs:
		c.Reader = demo.ReadQueue(p.queues[topic])
	default:
		c.Reader, err = demo.ReadKafka(p.brokers, topic)
	}
	return c, err
}

// bindQueue gives a topic the queue that RabbitMQ needs to take its events. Other brokers need nothing.
func (p *place) bindQueue(ctx context.Context, topic string) error {
	if p.sink != rabbitMQ {
		return nil
	}
	c, err := p.consumer(ctx, topic)
	if err == nil {
		c.Close()
	}
	return err
}

func (o *options) checkChoices() error {
	switch {
	case brokerName(o.sink) == "":
		return errors.New("--sink must be kafka, nats, rabbitmq, webhook or sqs")
	case o.sink != kafka && len(o.brokers) > 0:
		return errors.New("--kafka needs --sink kafka: the demo starts the other brokers itself")
	case o.source != "wal" && !o.polls():
		return errors.New("--source must be wal or poll")
	}
	return nil
}
