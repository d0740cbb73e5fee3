package services

import (
	"context"
	"errors"
	"net"
	"os"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/consume"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// connectCounts is a hook of the client.
type connectCounts struct{ clients, timeouts atomic.Int64 }

func (c *connectCounts) OnNewClient(*kgo.Client) { c.clients.Add(1) }

func (c *connectCounts) OnBrokerConnect(_ kgo.BrokerMetadata, _ time.Duration, _ net.Conn, err error) {
	if errors.Is(err, os.ErrDeadlineExceeded) || errors.Is(err, context.DeadlineExceeded) {
		c.timeouts.Add(1)
	}
}

func TestOneAnsweringSeedIsEnough(t *testing.T) {
	t.Parallel()
	for name, dead := range map[string]func(testing.TB) string{"refusing": servers.HeldAddr, "dropping": servers.DroppingAddr, "silent": servers.SilentAddr} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newStream(t, 3)
			s.produce(0, 30, 30)
			n := new(tally)
			counts := new(connectCounts)
			m := s.start(consume.Config{}, n.handle, kgo.SeedBrokers(dead(t), dead(t), site.Kafka(t)[0]), kgo.WithHooks(counts))
			defer m.stop(t)
			s.drain(s.name)
			m.awaitReady(t)
			equal(t, "handled", n.Load(), 30)
			equal(t, "connections that have timed out", counts.timeouts.Load(), 0)
			equal(t, "clients that the user's hook has seen", counts.clients.Load(), 1)
		})
	}
}

func TestTheUsersDialerIsKept(t *testing.T) {
	t.Parallel()
	own := kgo.Dialer(func(context.Context, string, string) (net.Conn, error) { return nil, errors.New("the tunnel is down") })
	m := newStream(t, 1).start(consume.Config{}, new(tally).handle, own)
	defer m.stop(t)
	m.awaitNotReady(t, "the tunnel is down")
}
