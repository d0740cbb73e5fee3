package servers

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"
)

// PatroniCluster is two Postgres servers, each under a Patroni, their etcd, and an HAProxy. The nodes are named node0 and node1.
type PatroniCluster struct {
	bin         string // of Patroni and etcd
	postgresBin string
	etcd        *daemon
	proxy       *daemon   // its ports lead to the primary and to the standby
	nodes       []*daemon // their ports are those of Postgres and of the REST API
}

// Patroni starts a cluster of a major version, and returns when node0 is the primary and node1 its standby. The caller must call Close.
func Patroni(ctx context.Context, version string) (*PatroniCluster, error) {
	etcd, err := newDaemon(2)
	if err != nil {
		return nil, err
	}
	c := &PatroniCluster{etcd: etcd}
	if err := c.start(ctx, version); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return c, nil
}

func (c *PatroniCluster) start(ctx context.Context, version string) error {
	patroni, err := neighbour("patroni", c.etcd.account)
	if err != nil {
		return err
	}
	postgres, err := neighbour("postgres-"+version, c.etcd.account)
	if err != nil {
		return err
	}
	c.bin = filepath.Join(patroni, "bin")
	c.postgresBin = filepath.Join(postgres, "bin")
	clients, peers := "http://"+c.etcd.ports[0].addr(), "http://"+c.etcd.ports[1].addr()
	err = c.etcd.start(ctx, c.etcd.command(filepath.Join(c.bin, "etcd"), "--listen-client-urls="+clients, "--advertise-client-urls="+clients,
		"--listen-peer-urls="+peers, "--initial-advertise-peer-urls="+peers, "--initial-cluster=default="+peers), answering(clients+"/health"))
	if err != nil {
		return err
	}
	for i, role := range []string{"/primary", "/replica"} {
		node, err := newDaemon(2)
		if err != nil {
			return err
		}
		c.nodes = append(c.nodes, node)
		settings := fmt.Sprintf(patroniYAML, i, c.etcd.ports[0].addr(), node.ports[0].addr(), node.ports[1].addr(), node.path("data"), c.postgresBin)
		if err := node.write("patroni.yaml", settings); err != nil {
			return err
		}
		if err := c.startNode(ctx, i, role); err != nil {
			return err
		}
	}
	return c.startProxy(ctx)
}

// startNode returns when the REST API confirms the role. In a callback, psql reaches the node's own server.
func (c *PatroniCluster) startNode(ctx context.Context, i int, role string) error {
	node := c.nodes[i]
	cmd := node.command(filepath.Join(c.bin, "patroni"), "patroni.yaml")
	cmd.Env = append(cmd.Env, "PATH="+c.postgresBin+":/usr/bin:/bin", "PGHOST=127.0.0.1", fmt.Sprint("PGPORT=", node.ports[0].number), "PGUSER=postgres")
	return node.start(ctx, cmd, func(ctx context.Context) error {
		<-time.After(200 * time.Millisecond) // each request costs Patroni a query
		return answering("http://" + node.ports[1].addr() + role)(ctx)
	})
}

// patroniYAML has the lowest ttl that Patroni allows, and small segments of WAL.
const patroniYAML = `scope: test
name: node%[1]d
etcd3: {host: "%[2]s"}
restapi: {listen: "%[4]s", connect_address: "%[4]s"}
watchdog: {mode: "off"}
bootstrap:
  initdb: [{encoding: UTF8}, {locale: C}, {wal-segsize: "1"}, no-sync]
  dcs:
    ttl: 20
    loop_wait: 2
    retry_timeout: 9
    postgresql:
      use_pg_rewind: true
      parameters: {wal_level: logical, fsync: "off", dynamic_shared_memory_type: mmap, wal_keep_size: 32MB, max_wal_size: 1GB}
      pg_hba: [host all all 127.0.0.1/32 trust, host replication all 127.0.0.1/32 trust]
postgresql:
  listen: "%[3]s"
  connect_address: "%[3]s"
  data_dir: %[5]q
  bin_dir: %[6]q
  authentication: {superuser: {username: postgres}, replication: {username: replicator}, rewind: {username: rewinder}}
  parameters: {unix_socket_directories: ""}
  basebackup: [{checkpoint: fast}, no-sync]
`

// answering returns a check that a URL answers with 200.
func answering(url string) func(context.Context) error {
	return func(ctx context.Context) error {
		request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
		if err != nil {
			return err
		}
		response, err := http.DefaultClient.Do(request)
		if err != nil {
			return err
		}
		if response.StatusCode != http.StatusOK {
			err = fmt.Errorf("%s answers %s", url, response.Status)
		}
		return errors.Join(err, response.Body.Close())
	}
}

// Addr returns the host and port of a node's Postgres.
func (c *PatroniCluster) Addr(node int) string { return c.nodes[node].ports[0].addr() }

// IsSynchronous returns nil if Patroni counts a node as a synchronous standby.
func (c *PatroniCluster) IsSynchronous(ctx context.Context, node int) error {
	return answering("http://" + c.nodes[node].ports[1].addr() + "/synchronous")(ctx)
}

// InstallScript saves a program that all nodes can run, and returns its path.
func (c *PatroniCluster) InstallScript(name, text string) (string, error) {
	path := c.etcd.path(name)
	return path, errors.Join(c.etcd.write(name, text), os.Chmod(path, 0o700))
}

// SignalEtcd sends etcd a signal.
func (c *PatroniCluster) SignalEtcd(signal syscall.Signal) error {
	return c.etcd.process.signal(signal)
}

// SignalPatroni sends a signal to a node's Patroni, but not to its Postgres.
func (c *PatroniCluster) SignalPatroni(node int, signal syscall.Signal) error {
	return c.nodes[node].process.signal(signal)
}

// ExpireLeader removes the lock of a primary that has crashed, as etcd would do after the ttl.
func (c *PatroniCluster) ExpireLeader(ctx context.Context) error {
	endpoint := "--endpoints=" + c.etcd.ports[0].addr()
	cmd := c.etcd.command(filepath.Join(c.bin, "etcdctl"), endpoint, "del", "/service/test/leader")
	if output, err := runCommand(ctx, cmd, c.etcd.account); err != nil {
		return fmt.Errorf("etcdctl del: %w\n%s", err, output)
	}
	return nil
}

// Crash kills a node's Patroni, and its Postgres, which is not a child of that.
func (c *PatroniCluster) Crash(node int) error {
	if err := c.nodes[node].process.kill(); err != nil {
		return err
	}
	text, err := os.ReadFile(c.nodes[node].path("data/postmaster.pid"))
	if err != nil {
		return err
	}
	var postmaster int
	if _, err := fmt.Sscan(string(text), &postmaster); err != nil {
		return err
	}
	if err := syscall.Kill(postmaster, syscall.SIGSTOP); err != nil {
		return err
	}
	children, err := childrenOf(postmaster)
	for _, pid := range append(children, postmaster) {
		err = errors.Join(err, syscall.Kill(pid, syscall.SIGKILL))
	}
	return err
}

// Rejoin starts a node that has crashed, and returns when it is a standby.
func (c *PatroniCluster) Rejoin(ctx context.Context, node int) error {
	return c.startNode(ctx, node, "/replica")
}

// Revive starts a node that has crashed, and returns when its Postgres runs, in either role.
func (c *PatroniCluster) Revive(ctx context.Context, node int) error {
	return c.startNode(ctx, node, "/health")
}

// Control runs patronictl with --force, and gives it the input.
func (c *PatroniCluster) Control(ctx context.Context, input string, args ...string) error {
	cmd := c.nodes[0].command(filepath.Join(c.bin, "patronictl"), slices.Concat([]string{"--config-file=patroni.yaml"}, args, []string{"--force"})...)
	cmd.Stdin = strings.NewReader(input)
	output, err := runCommand(ctx, cmd, c.nodes[0].account)
	said := strings.ReplaceAll(strings.ToLower(output), "successfully failed over", "")
	if err == nil && strings.Contains(said, "failed") { // its exit code does not tell
		err = errors.New("it has failed")
	}
	if err != nil {
		return fmt.Errorf("patronictl %s: %w\n%s", strings.Join(args, " "), err, output)
	}
	return nil
}

// NodeLog returns the whole log of a node's Patroni and Postgres.
func (c *PatroniCluster) NodeLog(node int) (string, error) {
	text, err := os.ReadFile(c.nodes[node].scratch.path("server.log"))
	return string(text), err
}

// Close ends all servers, and removes everything that they have written.
func (c *PatroniCluster) Close() (err error) {
	if c.proxy != nil {
		err = c.proxy.Close()
	}
	for _, node := range c.nodes {
		err = errors.Join(err, node.Close())
	}
	return errors.Join(err, c.etcd.Close())
}
