//go:build prometheus

package oncall

import (
	"testing"

	"github.com/walferry/walferry/internal/testkit/servers"
)

// broker is a server that one drill has for itself.
type broker struct {
	pid        int
	keepsState bool // the checkpoint is there, so a stall may also be that of the store
	// deploy returns a deployment that publishes there.
	deploy func(func(options) *drill) *drill
	// check makes sure that the broker has each row of the last deployment.
	check func(*drill)
}

// drilled start a broker. RabbitMQ joins with the build tag rabbitmq.
var drilled = map[string]func(*testing.T) broker{"kafka": startKafka, "nats": startNATS}

func reconcile(d *drill) { d.Do(0, "reconcile") }

func startKafka(t *testing.T) broker {
	kafka, err := servers.Kafka(t.Context(), servers.KafkaOptions{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = kafka.Close() })
	return broker{kafka.PID(), true, func(deploy func(options) *drill) *drill { return deploy(options{brokers: []string{kafka.Addr()}}) }, reconcile}
}

func startNATS(t *testing.T) broker {
	nats, err := servers.NATS(t.Context(), servers.NATSOptions{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = nats.Close() })
	sink := "sink: {nats: {url: '" + nats.URL() + "'}}"
	return broker{nats.Nodes[0].PID(), true, func(deploy func(options) *drill) *drill { return deploy(options{sink: sink}) }, reconcile}
}
