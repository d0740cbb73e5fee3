package kafkabroker

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/sink/kafka/kafkaclient"
)

func TestThePauseAfterAThrottledLoginIsNoSilence(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var network kfake.VirtualNetwork
		cluster, err := kfake.NewCluster(kfake.Ports(9092, 9093), kfake.ListenFn(network.Listen), kfake.EnableSASL(), kfake.Superuser("PLAIN", "u", "p"))
		if err != nil {
			t.Fatal(err)
		}
		defer cluster.Close()
		o := Options{Kafka: config.Kafka{Brokers: cluster.ListenAddrs()}, Dial: network.DialContext}
		b := Broker{Options: o, Clients: NewClients(o)}
		b.Clients.sasl = []sasl.Mechanism{plain.Auth{User: "u", Pass: "p"}.AsMechanism()}
		b.Clients.throttle.until.Store(o.Kafka.Brokers[0], time.Now().Add(2*throttledFor))
		opts, err := b.Client()
		if err != nil {
			t.Fatal(err)
		}
		client, err := kafkaclient.NewClient(t.Context(), opts...)
		if err != nil {
			t.Fatal(err)
		}
		defer client.Close()
		if err := kafkaclient.Greet(t.Context(), client.SeedBrokers()[0]); err != nil {
			t.Errorf("got %v, want an answer", err)
		}
	})
}
