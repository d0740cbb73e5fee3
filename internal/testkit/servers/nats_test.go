package servers

import (
	"bufio"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"
)

func TestNATSComesBackAfterKillAndStop(t *testing.T) {
	for _, nodes := range []int{1, 3} {
		c, err := NATS(t.Context(), NATSOptions{Nodes: nodes})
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
	c, err := NATS(t.Context(), NATSOptions{Nodes: 3})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	createStreams := func(prefix string) {
		for _, n := range slices.Backward(c.Nodes) {
			for _, replicas := range []int{1, 3} {
				name := fmt.Sprintf("%s-%s-%d", prefix, n.name, replicas)
				config := fmt.Sprintf(`{"name": %q, "num_replicas": %d}`, name, replicas)
				if err := n.ask(t.Context(), "STREAM.CREATE."+name, config); err != nil {
					t.Fatalf("%v\n%s", err, n.Log())
				}
			}
		}
	}
	createStreams("new")
	if err := errors.Join(c.Kill(), c.Start(t.Context())); err != nil {
		t.Fatal(err)
	}
	createStreams("restarted")
}
