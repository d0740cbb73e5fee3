package promotion

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// router chooses the server of each new connection by its start-up packet, as a pooler may.
// It passes on no TLS.
func router(t *testing.T, choose func(startup []byte) *servers.PG) (address string) {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = listener.Close() })
	serve := func(client net.Conn) {
		defer client.Close()
		startup := make([]byte, 4096)
		n, _ := client.Read(startup)
		server, err := net.Dial("tcp", addressOf(choose(startup[:n])))
		if err != nil {
			return
		}
		go func() {
			defer server.Close()
			_, _ = io.Copy(server, io.MultiReader(bytes.NewReader(startup[:n]), client))
		}()
		_, _ = io.Copy(client, server)
	}
	go func() {
		for client, err := listener.Accept(); err == nil; client, err = listener.Accept() {
			go serve(client) // ends with its client
		}
	}()
	return listener.Addr().String()
}

// A promoted copy of the server gets the second entry, before walferry starts or while it runs.
func TestTwoShardsBehindOneAddressAreNoFailover(t *testing.T) {
	t.Parallel()
	for _, when := range []string{"before the start", "later"} {
		t.Run(when, func(t *testing.T) {
			c := newClusterOf(t, site.Polling, brokers.Kafka)
			c.Exec("CREATE ROLE shard LOGIN SUPERUSER")
			var isSplit atomic.Bool
			address := router(t, func(startup []byte) *servers.PG {
				if isSplit.Load() && bytes.Contains(startup, []byte("user\x00shard\x00")) {
					return c.standby
				}
				return c.primary
			})
			text := fmt.Sprintf("kafka: {brokers: '%s'}\ncheckpoint: {topic: $NAME-shards}\ndatabases:\n", c.Broker.Address())
			for _, role := range []string{"postgres", "shard"} {
				dsn := strings.Replace(c.DSNOf(role), addressOf(c.primary), address, 1)
				text += fmt.Sprintf("- {name: %s, dsn: '%s', source: poll, outbox: [{table: outbox_%[1]s}]}\n", role, dsn)
			}
			c.Configure(text)
			c.Do(0, "init")
			split := func() {
				c.promoteBeside()
				isSplit.Store(true)
			}
			var p *site.Process
			if when == "later" {
				p = c.Run()
				c.AwaitQuery("2", "SELECT count(*) FROM walferry_poll.pollers WHERE name <> $1 AND expires > now()", c.Name)
				split()
			} else {
				split()
				p = c.Run()
			}

			// The first look is made with the DSN of the second entry.
			site.Await(t, "a look", func() error {
				if p.Metric(`walferry_two_primaries{database="postgres"}`) == "" || p.Metric(`walferry_two_primaries{database="shard"}`) == "" {
					return errors.New("there was none")
				}
				return nil
			})
			c.on(c.standby).AwaitQuery("true", "SELECT count(*) > 0 FROM pg_stat_activity WHERE application_name = 'walferry/poll'")
			p.Stop()
			for line := range strings.Lines(p.Output()) {
				if strings.Contains(line, "leaving the old primary") && !strings.Contains(line, "shard") {
					t.Errorf("the first entry has left its server: %s", line)
				}
			}
		})
	}
}
