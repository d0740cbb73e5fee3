package harness

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/examples/shop/service"
	"github.com/walferry/walferry/internal/testkit/servers"
)

// startBroker starts the broker, and creates what neither walferry nor the consumers create.
func (r *run) startBroker(ctx context.Context) error {
	switch r.sink {
	case service.NATS:
		return r.startNATS(ctx)
	case service.RabbitMQ:
		return r.startRabbitMQ(ctx)
	}
	if err := r.startKafka(ctx); err != nil {
		return err
	}
	r.sinkKeys = fmt.Sprintf("kafka:\n  brokers: %q", r.cfg.Broker)
	return r.createTopics(ctx)
}

func (r *run) startNATS(ctx context.Context) error {
	server, err := servers.NATS(ctx, servers.NATSOptions{Say: r.say})
	if err != nil {
		return err
	}
	r.add(service.NATS, server, server.Close)
	r.cfg.Broker, r.sinkKeys = server.URL(), fmt.Sprintf("sink: {nats: {url: %q, stream: {max_bytes: 1GiB}}}", server.URL())
	conn, err := nats.Connect(server.URL())
	if err != nil {
		return err
	}
	defer conn.Close()
	js, err := jetstream.New(conn, jetstream.WithDefaultTimeout(patience))
	if err != nil {
		return err
	}
	_, err = js.CreateStream(ctx, jetstream.StreamConfig{Name: "shop_dead_letters", Subjects: []string{service.DeadLetters}})
	return err
}

func (r *run) startRabbitMQ(ctx context.Context) error {
	server, err := servers.RabbitMQ(ctx, servers.RabbitOptions{})
	if err != nil {
		return err
	}
	r.add(service.RabbitMQ, server, server.Close)
	r.cfg.Broker, r.sinkKeys = server.URL(), fmt.Sprintf("sink: {rabbitmq: {url: %q}}\nstate: {store: postgres}", server.URL())
	return nil
}

func (r *run) startKafka(ctx context.Context) error {
	if r.realKafka {
		broker, err := servers.Kafka(ctx, servers.KafkaOptions{})
		if err != nil {
			return err
		}
		r.add("kafka", broker, broker.Close)
		r.cfg.Broker = broker.Addr()
		return nil
	}
	self, err := os.Executable()
	if err != nil {
		return err
	}
	addr := FreeAddr()
	r.cfg.Broker = addr
	return r.startProcess(ctx, &Process{Name: "broker", Addr: addr, Args: []string{self, "--serve", "broker", addr, filepath.Join(r.dir, "broker")}})
}

func (r *run) createTopics(ctx context.Context) error {
	client, err := kgo.NewClient(kgo.SeedBrokers(r.cfg.Broker), kgo.WithContext(ctx),
		kgo.UnknownTopicRetries(-1), kgo.ProducerLinger(100*time.Millisecond), kgo.MetadataMinAge(time.Second))
	if err != nil {
		return err
	}
	r.closers = append(r.closers, client.Close)
	topics := service.Topics()
	var relayed []string
	for _, topic := range topics {
		relayed = append(relayed, relayPrefix+topic)
	}
	admin := kadm.NewClient(client)
	keepForever := map[string]*string{"retention.ms": new("-1")}
	if _, err := admin.CreateTopic(ctx, 2, 1, keepForever, service.DeadLetters); err != nil {
		return fmt.Errorf("create the topic for dead letters: %w", err)
	}
	created, err := admin.CreateTopics(ctx, 2, 1, nil, slices.Concat(topics, relayed)...)
	if err := cmp.Or(err, created.Error()); err != nil {
		return fmt.Errorf("create the topics: %w", err)
	}
	if r.faults {
		client.AddConsumeTopics(relayed...)
		go r.relay(ctx, client)
	}
	return nil
}

// serveBroker runs the embedded broker, which is franz-go's kfake. It has its own process and keeps its data in files, so it can be killed.
func serveBroker(ctx context.Context, addr, dir string) error {
	tcp, err := net.ResolveTCPAddr("tcp", addr)
	if err != nil {
		return err
	}
	cluster, err := kfake.NewCluster(kfake.Ports(tcp.Port), kfake.DataDir(dir))
	if err != nil {
		return fmt.Errorf("start the embedded broker: %w", err)
	}
	defer cluster.Close()
	<-ctx.Done()
	return nil
}
