package service

import (
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/consume/kafka"
	"github.com/walferry/walferry/consume/natsjs"
	"github.com/walferry/walferry/consume/rabbitmq"
	"github.com/walferry/walferry/consume/subscribe"
)

// The values of Config.Sink.
const (
	Kafka    = "kafka"
	NATS     = "nats"
	RabbitMQ = "rabbitmq"
)

// newConsumer is the only code of the services that knows the broker. Your service needs one of its cases, and then links only that client.
func (s *Service) newConsumer(cfg subscribe.Config) (subscribe.Consumer, error) {
	switch s.Sink {
	case Kafka:
		host, err := os.Hostname()
		if err != nil {
			return nil, fmt.Errorf("name this instance: %w", err)
		}
		// With a static member ID, a restarted process gets its partitions back without waiting for the session timeout.
		member := host + "-" + strings.ReplaceAll(s.Addrs[s.Name], ":", "-")
		return kafka.New(cfg, s.Handle, kgo.SeedBrokers(strings.Split(s.Broker, ",")...), kgo.InstanceID(member))
	case NATS:
		conn, err := nats.Connect(s.Broker, nats.MaxReconnects(-1), nats.RetryOnFailedConnect(true)) // it lasts as long as the process
		if err != nil {
			return nil, err
		}
		js, err := jetstream.New(conn)
		if err != nil {
			return nil, err
		}
		cfg.CommitInterval = 400 * time.Millisecond // a restarted process waits ten times as long for its topics
		return natsjs.New(cfg, s.Handle, js)
	case RabbitMQ:
		return rabbitmq.New(cfg, s.Handle, rabbitmq.Options{URL: s.Broker})
	}
	return nil, fmt.Errorf("there is no broker %q", s.Sink)
}
