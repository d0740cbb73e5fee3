//go:build rabbitmq

package scenarios

import "github.com/walferry/walferry/internal/testkit/brokers"

func init() {
	allBrokers = append(allBrokers, broker{name: "rabbitmq", start: brokers.RabbitMQ, startBreakable: brokers.BreakableRabbitMQ, consumers: true})
}
