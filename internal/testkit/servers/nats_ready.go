package servers

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"time"
)

// routePool is NATS' default for the connections between two nodes that the accounts share. The system account has one more.
const routePool = 3

// await returns when the node has all its connections to the nodes that run, knows JetStream's leader, and its streams are up to date.
func (n *NATSNode) await(ctx context.Context) error {
	err := n.process.awaitReady(ctx, func(ctx context.Context) error {
		if err := n.checkRoutes(ctx); err != nil {
			return err
		}
		_, err := n.get(ctx, "/healthz")
		return err
	})
	if err != nil {
		return errors.Join(fmt.Errorf("start nats node %s: %w; its log ends with:\n%s", n.name, err, n.Log()), n.Kill())
	}
	return nil
}

// checkRoutes returns nil if the node has all its connections to the nodes that run. It is healthy as soon as that of the system account
// exists. But until the others do, an answer from another node to one of its clients is lost.
func (n *NATSNode) checkRoutes(ctx context.Context) error {
	page, err := n.get(ctx, "/routez")
	if err != nil {
		return err
	}
	var list struct {
		Routes []struct {
			Peer string `json:"remote_name"`
		} `json:"routes"`
	}
	if err := json.Unmarshal(page, &list); err != nil {
		return err
	}
	routes := map[string]int{}
	for _, route := range list.Routes {
		routes[route.Peer]++
	}
	for _, peer := range n.all.Nodes {
		if peer != n && peer.process.running() && routes[peer.name] != routePool+1 {
			return fmt.Errorf("it has %d of %d connections to %s", routes[peer.name], routePool+1, peer.name)
		}
	}
	return nil
}

// get returns a page of the node's HTTP server.
func (n *NATSNode) get(ctx context.Context, path string) ([]byte, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, n.MonitorURL()+path, nil)
	if err != nil {
		return nil, err
	}
	client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	answer, err := client.Do(request)
	if err != nil {
		return nil, err
	}
	defer answer.Body.Close()
	page, err := io.ReadAll(answer.Body)
	if answer.StatusCode == http.StatusOK {
		return page, err
	}
	select { // each failed check is a line in the log
	case <-ctx.Done():
	case <-time.After(50 * time.Millisecond):
	}
	return nil, fmt.Errorf("%s: %s", path, page)
}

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
