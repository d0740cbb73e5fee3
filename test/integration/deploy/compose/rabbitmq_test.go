//go:build rabbitmq

package compose_test

import "testing"

func TestAsProcessesWithRabbitMQ(t *testing.T) { runAsProcesses(t, "nats", "rabbitmq") }
