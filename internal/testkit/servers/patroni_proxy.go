package servers

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
)

const haproxyDefaults = `global
  maxconn 200
defaults
  mode tcp
  timeout connect 4s
  timeout check 5s
  timeout client 30s
  timeout server 30s
  default-server inter 1s fall 3 rise 2 on-marked-down shutdown-sessions
`

// startProxy starts HAProxy, which must be on PATH. It asks each Patroni for its role.
func (c *PatroniCluster) startProxy(ctx context.Context) error {
	program, err := exec.LookPath("haproxy")
	if err != nil {
		return fmt.Errorf("%w (hint: make test-all PART=patroni)", err)
	}
	if c.proxy, err = newDaemon(2); err != nil {
		return err
	}
	config := haproxyDefaults
	for i, role := range []string{"primary", "replica"} {
		config += fmt.Sprintf("listen %s\n  bind %s\n  option httpchk GET /%[1]s\n", role, c.proxy.ports[i].addr())
		for n, node := range c.nodes {
			config += fmt.Sprintf("  server node%d %s check port %d\n", n, c.Addr(n), node.ports[1].number)
		}
	}
	if err := c.proxy.write("haproxy.cfg", config); err != nil {
		return err
	}
	return c.proxy.start(ctx, c.proxy.command(program, "-db", "-f", "haproxy.cfg"), func(context.Context) error {
		return errors.Join(c.LeadsOnlyTo("primary", 0), c.LeadsOnlyTo("replica", 1))
	})
}

// LeadsOnlyTo returns nil if HAProxy uses this node for the role primary or replica, and not the other one. At first it uses both.
func (c *PatroniCluster) LeadsOnlyTo(role string, node int) error {
	log, err := os.ReadFile(c.proxy.scratch.path("server.log"))
	if err != nil {
		return err
	}
	for n := range c.nodes {
		last := func(state string) int {
			return bytes.LastIndex(log, fmt.Appendf(nil, "%s/node%d is %s", role, n, state))
		}
		used := last("UP") >= last("DOWN")
		if used != (n == node) {
			return fmt.Errorf("node%d is used as %s: %t", n, role, used)
		}
	}
	return nil
}

// PrimaryAddr returns the host and port at which HAProxy leads to the primary.
func (c *PatroniCluster) PrimaryAddr() string { return c.proxy.ports[0].addr() }

// ReplicaAddr returns the host and port at which HAProxy leads to the standby.
func (c *PatroniCluster) ReplicaAddr() string { return c.proxy.ports[1].addr() }
