package servers

import (
	"bufio"
	"net"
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
