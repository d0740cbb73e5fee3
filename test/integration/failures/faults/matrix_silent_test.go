//go:build faults

package faults

import (
	"errors"
	"fmt"
	"slices"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
	"github.com/walferry/walferry/internal/testkit/world"
)

// silenceFirstBroker freezes the first of kafka.brokers. In one cluster the others take over its partitions. In another it has none, and stays in
// the metadata, like a broker that only walferry's host cannot reach.
func silenceFirstBroker(f *faultRun) {
	silenceIn(f, "out of the metadata", false)
	silenceIn(f, "in the metadata", true)
}

func silenceIn(f *faultRun, name string, listed bool) {
	var options servers.KafkaOptions
	if listed {
		options.Properties = site.NeverFenced()
	}
	cluster, err := servers.KafkaCluster(f.Context(), 3, options)
	if err != nil {
		f.Fatal(err)
	}
	defer cluster.Close()
	w := world.New(f.T, world.Newest(f.T), world.On(cluster.Addrs()...))
	l := f.load(w)
	timeSteps(f, w) // creates the topics
	if listed {
		emptyFirstBroker(f, adminOf(f.T, cluster.Addrs()...))
	}
	usual := timeSteps(f, w)

	first := cluster.Brokers[0]
	if err := syscall.Kill(first.PID(), syscall.SIGSTOP); err != nil {
		f.Fatal(err)
	}
	defer syscall.Kill(first.PID(), syscall.SIGCONT)
	for _, addr := range cluster.Addrs()[1:] {
		world.Await(f.T, "the broker to be "+name, func() error {
			admin := adminOf(f.T, addr) // only the first request is sure to go to the seed
			defer admin.Close()
			found, err := admin.BrokerMetadata(f.Context())
			if ids := found.Brokers.NodeIDs(); err == nil && slices.Contains(ids, 1) != listed {
				return fmt.Errorf("got the brokers %v", ids)
			}
			return err
		})
	}
	f.note("%s:", name)
	for i, took := range timeSteps(f, w) {
		step := []string{"start", "takeover", "status"}[i]
		f.note("%s %s (usually %s);", step, short(took), short(usual[i]))
		f.within(name+", the "+step, took, usual[i]+5*time.Second)
	}
	syscall.Kill(first.PID(), syscall.SIGCONT)
	last := w.Daemon("")
	f.verify(l)
	last.Terminate()
}

// timeSteps returns how long a start and a takeover take until the waiting events are confirmed, and how long `status` takes.
func timeSteps(f *faultRun, w *world.World) []time.Duration {
	began := time.Now()
	leader := w.Daemon("")
	leader.AwaitStreaming()
	start := f.recovered(w, began, w.Postgres().InsertLSN())

	admin := world.FreeAddr(f.T)
	standby := w.Daemon(admin)
	world.AwaitStatus(f.T, admin, `"standby"`)
	leader.Kill()
	began = time.Now()
	standby.AwaitStreaming()
	takeover := f.recovered(w, began, w.Postgres().InsertLSN())

	began = time.Now()
	world.Walferry(f.T, "status", "--config", w.ConfigFile(admin)).Exit(0)
	status := time.Since(began)
	standby.Terminate()
	return []time.Duration{start, takeover, status}
}

// emptyFirstBroker moves all replicas to the brokers 2 and 3.
func emptyFirstBroker(f *faultRun, admin *kadm.Client) {
	world.Await(f.T, "the replicas to move", func() error {
		topics, err := admin.ListTopicsWithInternal(f.Context())
		var moves kadm.AlterPartitionAssignmentsReq
		topics.EachPartition(func(p kadm.PartitionDetail) {
			if slices.Contains(p.Replicas, 1) {
				moves.Assign(p.Topic, p.Partition, []int32{2, 3})
			}
		})
		if len(moves) == 0 {
			return err
		}
		_, err = admin.AlterPartitionAssignments(f.Context(), moves)
		return errors.Join(err, fmt.Errorf("%d topics are left", len(moves)))
	})
}
