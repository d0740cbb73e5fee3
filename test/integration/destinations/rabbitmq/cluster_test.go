//go:build rabbitmq && faults

package rabbitmq

import (
	"errors"
	"flag"
	"fmt"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

var leaderKills = flag.Int("leader-kills", 5, "how often TestAClusterLosesItsLeader kills the leader of the queue")

// theQueue is Erlang that sets Leader and Members to those of the queue q.
const theQueue = `{ok, Q} = rabbit_amqqueue:lookup(rabbit_misc:r(<<"/">>, queue, <<"q">>)),
	{ok, Members, {_, Leader}} = ra:members({element(1, amqqueue:get_pid(Q)), node()}), `

func startCluster(t *testing.T) (nodes []*servers.Rabbit, hosts []string) {
	var first *servers.Rabbit
	for range 3 {
		node, err := servers.RabbitMQ(t.Context(), servers.RabbitOptions{Join: first})
		check(t, err)
		t.Cleanup(func() { node.Close() })
		nodes, hosts = append(nodes, node), append(hosts, node.Addr())
		first = nodes[0]
	}
	return nodes, hosts
}

// awaitNode returns the index of a node on which Erlang expressions raise no error.
func awaitNode(t *testing.T, nodes []*servers.Rabbit, expressions string) (found int) {
	site.Await(t, "a node", func() (all error) {
		for found = range nodes {
			err := nodes[found].Eval(t.Context(), expressions)
			if err == nil {
				return nil
			}
			all = errors.Join(all, err)
		}
		return all
	})
	return found
}

// The leader is on the node that walferry is connected to in even rounds, and on another in odd ones.
func TestAClusterLosesItsLeader(t *testing.T) {
	nodes, hosts := startCluster(t)
	w := world{site.New(t), &vhost{t: t, server: nodes[0], url: nodes[0].URL(), got: map[string][]amqp.Delivery{}}}
	w.configure(fmt.Sprintf("url: %q", w.at(strings.Join(hosts, ","))), "", "on_poison: dead_letter")
	w.Do(0, "init")
	w.queue("q", quorum)
	w.bind("q", "#")
	for _, node := range nodes {
		check(t, node.Settle(t.Context()))
	}
	w.Run()
	load := w.Load(site.InsertOutbox, 300)
	for round := range *leaderKills {
		w.CaughtUp()
		connected := awaitNode(t, nodes, "[_] = rabbit_networking:local_connections()")
		victim := (connected + round%2) % len(nodes)
		awaitNode(t, nodes[victim:victim+1], theQueue+"3 = length(Members), rabbit_quorum_queue:transfer_leadership(Q, node()), Leader = node()")
		check(t, nodes[victim].Kill())
		t.Logf("killed the leader on node %d; walferry was connected to node %d", victim, connected)
		w.CaughtUp() // with two nodes
		w.url = nodes[(victim+1)%len(nodes)].URL()
		if round < *leaderKills-1 { // the last one stays down, so the others must have all events
			check(t, nodes[victim].Start(t.Context()))
		}
	}
	load.Stop()
	w.CaughtUp()
	t.Log(load.Prove(func() [][]byte { return w.bodies("q") }))
	if got := w.letters(); got != "0" {
		t.Errorf("got %s dead letters, want none", got)
	}
}
