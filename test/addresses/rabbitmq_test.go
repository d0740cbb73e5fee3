//go:build rabbitmq

package addresses

import (
	"testing"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/site"
)

func TestRabbitMQ(t *testing.T) { tryList(t, site.WAL, brokers.RabbitMQ, ofBroker, ",", 1) }
