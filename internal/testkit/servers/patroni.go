package servers

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
)

// PatroniCluster is two Postgres servers, each under a Patroni, and their etcd. The nodes are named node0 and node1.
type PatroniCluster struct {
	bin   string // of Patroni and etcd
	etcd  *daemon
	nodes []*daemon // their ports are those of Postgres and of the REST API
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
		settings := fmt.Sprintf(patroniYAML, i, c.etcd.ports[0].addr(), node.ports[0].addr(), node.ports[1].addr(), node.path("data"), filepath.Join(postgres, "bin"))
		if err := node.write("patroni.yaml", settings); err != nil {
			return err
		}
		if err := node.start(ctx, node.command(filepath.Join(c.bin, "patroni"), "patroni.yaml"), answering("http://"+node.ports[1].addr()+role)); err != nil {
			return err
		}
	}
	return nil
}

const patroniYAML = `scope: test
name: node%[1]d
etcd3: {host: "%[2]s"}
restapi: {listen: "%[4]s", connect_address: "%[4]s"}
watchdog: {mode: "off"}
bootstrap:
  initdb: [{encoding: UTF8}, {locale: C}, no-sync]
  dcs:
    loop_wait: 1
    postgresql:
      parameters: {wal_level: logical, fsync: "off", dynamic_shared_memory_type: mmap}
      pg_hba: [host all all 127.0.0.1/32 trust, host replication all 127.0.0.1/32 trust]
postgresql:
  listen: "%[3]s"
  connect_address: "%[3]s"
  data_dir: %[5]q
  bin_dir: %[6]q
  authentication: {superuser: {username: postgres}, replication: {username: replicator}}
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

// DSN returns the connection string of the maintenance database on the primary, whichever node that is.
func (c *PatroniCluster) DSN() string {
	return fmt.Sprintf("postgres://postgres@%s,%s/postgres?sslmode=disable&target_session_attrs=read-write", c.Addr(0), c.Addr(1))
}

// Control runs patronictl with --force, and gives it the input.
func (c *PatroniCluster) Control(ctx context.Context, input string, args ...string) error {
	cmd := c.nodes[0].command(filepath.Join(c.bin, "patronictl"), slices.Concat([]string{"--config-file=patroni.yaml"}, args, []string{"--force"})...)
	cmd.Stdin = strings.NewReader(input)
	output, err := runCommand(ctx, cmd, c.nodes[0].account)
	if err == nil && strings.Contains(strings.ToLower(output), "failed") { // its exit code does not tell
		err = errors.New("it has failed")
	}
	if err != nil {
		return fmt.Errorf("patronictl %s: %w\n%s", strings.Join(args, " "), err, output)
	}
	return nil
}

// NodeLog returns the end of the log of a node's Patroni and Postgres.
func (c *PatroniCluster) NodeLog(node int) string { return c.nodes[node].Log() }

// Close ends all servers, and removes everything that they have written.
func (c *PatroniCluster) Close() (err error) {
	for _, node := range c.nodes {
		err = errors.Join(err, node.Close())
	}
	return errors.Join(err, c.etcd.Close())
}
