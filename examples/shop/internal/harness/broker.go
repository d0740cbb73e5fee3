package harness

import (
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"

	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/walferry/walferry/internal/testkit/servers"
)

func (r *run) startBroker(ctx context.Context) error {
	if r.realKafka {
		broker, err := servers.Kafka(ctx, servers.KafkaOptions{})
		if err != nil {
			return err
		}
		r.add("kafka", broker, broker.Close)
		r.cfg.Brokers = []string{broker.Addr()}
		return nil
	}
	self, err := os.Executable()
	if err != nil {
		return err
	}
	addr := FreeAddr()
	r.cfg.Brokers = []string{addr}
	return r.startProcess(ctx, &Process{Name: "broker", Addr: addr, Args: []string{self, "--serve", "broker", addr, filepath.Join(r.dir, "broker")}})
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
