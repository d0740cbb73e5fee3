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
		c := &restartable{dir: t.TempDir()}
		c.start(t)
		c.Destination = kafkatest.New(c.cluster.ListenAddrs(), c.network.DialContext)
		return c
	})
}

// restartable is a fake broker that keeps its records in a directory.
type restartable struct {
	sinktest.Destination
	network kfake.VirtualNetwork
	dir     string
	cluster *kfake.Cluster
}

func (c *restartable) start(t *testing.T) {
	t.Helper()
	var err error
	if c.cluster, err = kfake.NewCluster(kfake.Ports(9092), kfake.ListenFn(c.network.Listen), kfake.DataDir(c.dir)); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.cluster.Close)
}

func (c *restartable) Restart(t *testing.T) {
	c.cluster.Close()
	c.start(t)
}
