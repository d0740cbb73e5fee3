package servers

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"
)

// NATSOptions are the choices for a NATS cluster. The zero value is one node with JetStream that asks for no login.
type NATSOptions struct {
	Nodes     int                  // 0 means 1. A larger cluster must ask for no login
	Config    string               // more lines of each node's configuration file, such as max_payload, tls or authorization
	JetStream string               // more lines of its jetstream block, such as sync_interval
	Say       func(string, ...any) // if not nil, it is told when the server has to be built first
}

// A NATSCluster is one or more processes of nats-server, with JetStream.
type NATSCluster struct {
	Nodes []*NATSNode
}

// A NATSNode is one process of nats-server. Start and Close must not run at the same time as another of its methods.
type NATSNode struct {
	name                     string
	binary                   string
	all                      *NATSCluster
	scratch                  *scratch
	client, monitor, cluster port
	process                  *process // the last one started
}

// NATS creates a cluster and starts it. It returns when JetStream serves requests. ctx bounds only that; the nodes run until
// [NATSCluster.Close], which the caller must call.
func NATS(ctx context.Context, opts NATSOptions) (_ *NATSCluster, err error) {
	binary, err := NATSBinary(ctx, opts.Say)
	if err != nil {
		return nil, err
	}
	c := &NATSCluster{}
	defer func() {
		if err != nil {
			err = errors.Join(err, c.Close())
		}
	}()
	for i := range max(opts.Nodes, 1) {
		n := &NATSNode{name: fmt.Sprintf("n%d", i+1), binary: binary, all: c}
		if n.scratch, err = newScratch(nil); err != nil {
			return nil, err
		}
		c.Nodes = append(c.Nodes, n)
		for _, held := range []*port{&n.client, &n.monitor, &n.cluster} {
			if *held, err = holdPort(); err != nil {
				return nil, err
			}
		}
	}
	for _, n := range c.Nodes {
		if err := os.WriteFile(n.scratch.path("server.conf"), c.configuration(n, opts), 0o600); err != nil {
			return nil, fmt.Errorf("configure nats node %s: %w", n.name, err)
		}
	}
	return c, c.Start(ctx)
}

func (c *NATSCluster) configuration(n *NATSNode, opts NATSOptions) []byte {
	// JetStream reserves the limit of each stream, and by default has only a part of the free space to give.
	text := fmt.Appendf(nil, "server_name: %s\nlisten: %q\nhttp: %q\njetstream {\nstore_dir: %q\nmax_file_store: 100000T\n%s\n}\n%s\n",
		n.name, n.client.addr(), n.monitor.addr(), n.scratch.path("data"), opts.JetStream, opts.Config)
	if len(c.Nodes) == 1 {
		return text
	}
	var routes []string
	for _, other := range c.Nodes {
		routes = append(routes, `"nats://`+other.cluster.addr()+`"`)
	}
	return fmt.Appendf(text, "cluster {\nname: test\nlisten: %q\npool_size: %d\nroutes: [%s]\n}\n", n.cluster.addr(), routePool, strings.Join(routes, ", "))
}

// URL returns the URLs of all nodes, separated by commas.
func (c *NATSCluster) URL() string {
	var urls []string
	for _, n := range c.Nodes {
		urls = append(urls, n.URL())
	}
	return strings.Join(urls, ",")
}

// Start starts the nodes that do not run, and returns when all serve requests.
func (c *NATSCluster) Start(ctx context.Context) error {
	for _, n := range c.Nodes {
		if !n.process.running() {
			if err := n.launch(); err != nil {
				return err
			}
		}
	}
	if err := c.each(func(n *NATSNode) error { return n.await(ctx) }); err != nil || len(c.Nodes) == 1 {
		return err
	}
	return c.awaitPeers(ctx)
}

// Kill ends all nodes with SIGKILL.
func (c *NATSCluster) Kill() error { return c.each((*NATSNode).Kill) }

// Close kills all nodes and removes everything they have written.
func (c *NATSCluster) Close() error { return c.each((*NATSNode).close) }

func (c *NATSCluster) each(do func(*NATSNode) error) (err error) {
	for _, n := range c.Nodes {
		err = errors.Join(err, do(n))
	}
	return err
}

// Name returns the node's server_name: n1, n2 and so on.
func (n *NATSNode) Name() string { return n.name }

// Addr returns host:port for clients. It stays the same over restarts.
func (n *NATSNode) Addr() string { return n.client.addr() }

// URL returns the URL for clients.
func (n *NATSNode) URL() string { return "nats://" + n.Addr() }

// MonitorURL returns the URL of the node's HTTP server, which has /varz and /jsz.
func (n *NATSNode) MonitorURL() string { return "http://" + n.monitor.addr() }

// DataDir returns JetStream's directory.
func (n *NATSNode) DataDir() string { return n.scratch.path("data") }

// PID returns the id of the process that was started last.
func (n *NATSNode) PID() int { return n.process.cmd.Process.Pid }

// Log returns the end of the node's log, at most 8 KiB.
func (n *NATSNode) Log() string { return n.scratch.logTail() }

// Start starts the node on its data and ports, and returns when it serves requests. A node of a larger cluster needs a majority of the
// nodes for that. It fails if the node is running.
func (n *NATSNode) Start(ctx context.Context) error {
	if err := n.launch(); err != nil {
		return err
	}
	return n.await(ctx)
}

func (n *NATSNode) launch() error {
	if n.process.running() {
		return fmt.Errorf("start nats node %s: it is running (process %d)", n.name, n.PID())
	}
	log, err := n.scratch.openLog()
	if err != nil {
		return fmt.Errorf("start nats node %s: %w", n.name, err)
	}
	defer log.Close() //nolint:errcheck // the server has its own handle
	server := exec.Command(n.binary, "--config", n.scratch.path("server.conf"))
	server.Stdout, server.Stderr, server.Dir = log, log, n.scratch.dir
	n.process, err = startProcess(server, nil, syscall.SIGKILL)
	return err
}

// Stop shuts the node down with SIGTERM, and returns when it has ended. It does nothing if the node does not run.
func (n *NATSNode) Stop() error {
	if !n.process.running() {
		return nil
	}
	return n.process.stop(syscall.SIGTERM)
}

// Kill ends the node with SIGKILL, and returns when it is gone. It does nothing if the node does not run.
func (n *NATSNode) Kill() error { return n.process.kill() }

// Freeze stops the process with SIGSTOP: connections stay open, and nothing answers.
func (n *NATSNode) Freeze() error {
	if err := n.process.signal(syscall.SIGSTOP); err != nil {
		return err
	}
	_, err := childrenOf(n.PID()) // waits until it is stopped
	return err
}

// Thaw lets a frozen node continue.
func (n *NATSNode) Thaw() error { return n.process.signal(syscall.SIGCONT) }

func (n *NATSNode) close() error {
	err := errors.Join(n.Kill(), n.scratch.remove())
	for _, held := range []port{n.client, n.monitor, n.cluster} {
		if held.held != nil {
			err = errors.Join(err, held.release())
		}
	}
	return err
}
