package servers

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"time"
)

// awaitPeers waits until a stream can be placed on all nodes. Healthy nodes do not show that: the leader takes a node for offline until it
// has heard from it.
func (c *NATSCluster) awaitPeers(ctx context.Context) error {
	n := c.Nodes[0]
	return n.process.awaitReady(ctx, func(ctx context.Context) error {
		if err := n.ask(ctx, "STREAM.CREATE.probe", fmt.Sprintf(`{"name": "probe", "num_replicas": %d, "max_bytes": 1024}`, len(c.Nodes))); err != nil {
			return err
		}
		return n.ask(ctx, "STREAM.DELETE.probe", "")
	})
}

// ask makes a request of JetStream's API. It speaks the protocol itself, so that the modules which use this package need no NATS client.
func (n *NATSNode) ask(ctx context.Context, subject, body string) error {
	conn, err := (&net.Dialer{}).DialContext(ctx, "tcp", n.Addr())
	if err != nil {
		return err
	}
	defer conn.Close() //nolint:errcheck // the answer is in, or has failed
	if err := conn.SetDeadline(time.Now().Add(5 * time.Second)); err != nil {
		return err
	}
	if _, err := fmt.Fprintf(conn, "CONNECT {}\r\nSUB answer 1\r\nPUB $JS.API.%s answer %d\r\n%s\r\n", subject, len(body), body); err != nil {
		return err
	}
	lines := bufio.NewScanner(conn)
	for lines.Scan() {
		if !strings.HasPrefix(lines.Text(), "MSG ") || !lines.Scan() {
			continue
		}
		if strings.Contains(lines.Text(), `"error":`) {
			return fmt.Errorf("%s: %s", subject, lines.Text())
		}
		return nil
	}
	return errors.Join(fmt.Errorf("%s: no answer", subject), lines.Err())
}
