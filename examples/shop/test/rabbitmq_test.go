//go:build rabbitmq

package test

import (
	"testing"

	"github.com/walferry/walferry/examples/shop/service"
)

func TestOnRabbitMQ(t *testing.T) { runOn(t, service.RabbitMQ) }
