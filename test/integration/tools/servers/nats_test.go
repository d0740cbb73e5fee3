package servers_test

import (
	"bufio"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

func TestNATSComesBackAfterKillAndStop(t *testing.T) {
	for _, nodes := range []int{1, 3} {
		c, err := servers.NATS(t.Context(), servers.NATSOptions{Nodes: nodes})
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		n := c.Nodes[0]
		for _, end := range []func() error{c.Kill, n.Stop} {
			for _, step := range []func() error{n.Freeze, n.Thaw, end} {
				if err := step(); err != nil {
					t.Fatal(err)
				}
			}
			if conn, err := net.Dial("tcp", n.Addr()); err == nil {
				conn.Close()
				t.Fatalf("%d nodes: the first still listens after its end", nodes)
			}
			if err := c.Start(t.Context()); err != nil {
				t.Fatal(err)
			}
			conn, err := net.Dial("tcp", n.Addr())
			if err != nil {
				t.Fatal(err)
			}
			info, _ := bufio.NewReader(conn).ReadString('\n')
			conn.Close()
			if !strings.Contains(info, `"jetstream":true`) {
				t.Fatalf("%d nodes: got the greeting %q, want one with JetStream", nodes, info)
			}
		}
	}
}

// A client may choose any node, and JetStream drops a request that it cannot serve yet.
func TestEachNodeOfANATSClusterServesItsFirstRequest(t *testing.T) {
	c, err := servers.NATS(t.Context(), servers.NATSOptions{Nodes: 3})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	createStreams := func(prefix string) {
		for _, n := range slices.Backward(c.Nodes) {
			for _, replicas := range []int{1, 3} {
				createStream(t, n, fmt.Sprintf("%s-%s-%d", prefix, n.Name(), replicas), replicas)
			}
		}
	}
	createStreams("new")
	if err := errors.Join(c.Kill(), c.Start(t.Context())); err != nil {
		t.Fatal(err)
	}
	createStreams("restarted")
}

// createStream makes one request on a new connection, and does not repeat it.
func createStream(t *testing.T, n *servers.NATSNode, name string, replicas int) {
	t.Helper()
	conn, err := nats.Connect(n.URL(), nats.Timeout(site.Patience))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	config := fmt.Appendf(nil, `{"name": %q, "num_replicas": %d}`, name, replicas)
	answer, err := conn.Request("$JS.API.STREAM.CREATE."+name, config, 5*time.Second)
	if err != nil {
		t.Fatalf("create %s: %v\n%s", name, err, n.Log())
	}
	if strings.Contains(string(answer.Data), `"error":`) {
		t.Fatalf("create %s: %s\n%s", name, answer.Data, n.Log())
	}
}
