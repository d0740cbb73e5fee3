//go:build faults

package faults

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"net/url"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/world"
)

// restartEndsNoInstance keeps Postgres down until PgBouncer has refused both the leader and the standby.
func restartEndsNoInstance(t *testing.T, pg *servers.PG) {
	// PgBouncer refuses the client that was first to wait for the server only after query_wait_timeout.
	p := newPooled(t, pg, "pool_mode = session", "default_pool_size = 20", "server_login_retry = 1", "query_wait_timeout = 5")
	p.Setup()
	p.Cfg.Databases[0].DSN = config.Secret(p.streamingDSN(pg))
	leader := p.Daemon("")
	leader.AwaitStreaming()
	admin := world.FreeAddr(t)
	standby := p.Daemon(admin)
	world.AwaitStatus(t, admin, `"standby"`)
	want := p.Order("k", "1")
	p.AwaitCaughtUp()

	if err := pg.Stop("fast"); err != nil {
		t.Fatal(err)
	}
	instances := map[string]*world.Command{"leader": leader, "standby": standby}
	for name, c := range instances {
		world.Await(t, "PgBouncer to refuse the "+name, func() error {
			if !strings.Contains(c.Output(), "08P01") {
				return errors.New(c.Output())
			}
			return nil
		})
	}
	world.MustExit(t, 1, []string{"run", "--config", p.ConfigFile("")}, "08P01", "pooler") // a first start
	if err := pg.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	p.Postgres().Reconnect()
	for name, c := range instances { // the second one must publish alone
		if c.Ended() {
			t.Fatalf("the %s has ended:\n%s", name, c.Output())
		}
		want = world.Concat(want, p.Order("k", "2"))
		p.AwaitCaughtUp()
		c.Terminate()
	}
	p.MustPublish("order", want)
}

// streamingDSN returns the DSN of the pool. PgBouncer refuses replication connections before 1.23, so only those then bypass it.
func (p pooled) streamingDSN(pg *servers.PG) string {
	t := p.T
	conn, err := pgconn.Connect(t.Context(), p.through+"&replication=database")
	if err == nil {
		_ = conn.Close(t.Context())
		return p.through
	}
	t.Logf("replication connections bypass this PgBouncer: %v", err)
	dsn, err := url.Parse(p.through)
	if err != nil {
		t.Fatal(err)
	}
	listener, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = listener.Close() })
	go func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			go p.forward(client, dsn.Host, fmt.Sprint("127.0.0.1:", pg.Port()))
		}
	}()
	return strings.Replace(p.through, dsn.Host, listener.Addr().String(), 1)
}

// forward connects a client to one of two addresses, by its start-up packet.
func (p pooled) forward(client net.Conn, ordinary, replication string) {
	defer client.Close()
	var packet bytes.Buffer
	if _, err := io.CopyN(&packet, client, 4); err != nil {
		return
	}
	if _, err := io.CopyN(&packet, client, int64(binary.BigEndian.Uint32(packet.Bytes()))-4); err != nil {
		return
	}
	addr := ordinary
	if strings.Contains(packet.String(), "\x00replication\x00") {
		addr = replication
	}
	server, err := (&net.Dialer{}).DialContext(p.T.Context(), "tcp", addr)
	if err != nil {
		return
	}
	go func() {
		_, _ = io.Copy(server, io.MultiReader(&packet, client))
		_ = server.Close()
	}()
	_, _ = io.Copy(client, server)
}
