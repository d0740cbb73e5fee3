package kafka_test

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/walferry/walferry/internal/testkit/kafkatest"
	"github.com/walferry/walferry/sink/sinktest"
)

func TestConformance(t *testing.T) {
	features := kafkatest.Features
	features.FakeTime = true
	sinktest.Run(t, features, func(t *testing.T) sinktest.Destination {
		var network kfake.VirtualNetwork
		c, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.ListenFn(network.Listen))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(c.Close)
		return kafkatest.New(c.ListenAddrs(), network.DialContext)
	})
}
