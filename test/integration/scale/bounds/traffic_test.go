package bounds

import (
	"fmt"
	"net"
	"net/url"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/netfault"
	"github.com/walferry/walferry/internal/testkit/site"
)

// metered is a deployment with the state in Postgres.
type metered struct {
	*site.Deployment
	bytes atomic.Int64 // between walferry and Postgres, in both directions
}

func newMetered(t *testing.T, keys site.Keys) *metered {
	s := site.New(t)
	m := &metered{Deployment: &site.Deployment{Site: s, Source: site.WAL, Broker: brokers.Webhook(s)}}
	direct := s.DSN
	dsn, err := url.Parse(direct)
	s.Check(err)
	proxy := netfault.NewProxy(t, dsn.Host)
	proxy.Mu.Lock()
	proxy.Carry = func(to net.Conn, chunk []byte, _ bool) error {
		m.bytes.Add(int64(len(chunk)))
		_, err := to.Write(chunk)
		return err
	}
	proxy.Mu.Unlock()
	dsn.Host = proxy.Listener.Addr().String()
	s.DSN = dsn.String()
	m.SetUp(keys)
	s.DSN = direct
	file, err := os.ReadFile(s.Path)
	s.Check(err)
	s.Configure(strings.Replace(string(file), "interval: 100ms", "", 1)) // more checkpoints would hide other traffic
	return m
}

func expectSimilarTraffic(t *testing.T, young, old *metered) {
	t.Helper()
	usual := young.bytes.Load()
	got := old.bytes.Load()
	t.Logf("a new deployment has transferred %d bytes, and the old one %d", usual, got)
	if got > 2*usual {
		t.Errorf("got %d bytes, want at most twice %d", got, usual)
	}
}

// The first runs of the audit and of keep follow each other quickly, so their reads count too.
func TestTrafficDoesNotGrowWithTheIndex(t *testing.T) {
	t.Parallel()
	keys := site.Keys{Database: "audit: true, keep: 1h"}
	young := newMetered(t, keys)
	old := newMetered(t, keys)
	old.Exec(`INSERT INTO walferry_state.checkpoints
		SELECT owner, owner || '/t/' || to_char(now() AT TIME ZONE 'UTC' - minutes * interval '1 minute', 'YYYY-MM-DD"T"HH24:MI"Z"'), value
		FROM walferry_state.checkpoints, generate_series(1, 7 * 24 * 60) minutes
		WHERE key LIKE '%/t/%' AND (minutes < 120 OR minutes % 10 = 0) ON CONFLICT DO NOTHING`)
	both := []*metered{young, old}
	for _, leader := range []*site.Process{young.Run(), old.Run()} {
		leader.AwaitState("streaming", "verified_rows", "pruned")
	}
	for _, m := range both {
		m.bytes.Store(0)
	}
	for i := range 40 {
		for _, m := range both {
			m.Write(fmt.Sprint("a", i))
		}
		<-time.After(500 * time.Millisecond)
	}
	expectSimilarTraffic(t, young, old)
	old.AwaitQuery("1", "SELECT count(*) / 1100 FROM walferry_state.checkpoints WHERE key LIKE '%/t/%'")
}

func TestAStartFetchesNoClosedDeadLetters(t *testing.T) {
	t.Parallel()
	keys := site.Keys{Table: "on_poison: dead_letter, park_keys: true"}
	young := newMetered(t, keys)
	old := newMetered(t, keys)
	old.Exec(`INSERT INTO walferry_state.dead_letters (owner, name, outcome, position, kind, source, id, reason, details, wal)
		SELECT owner, int4send(n), 'published', '', 'refused', 'public.outbox', '', '', '{}', repeat('x', 1000)::bytea
		FROM walferry_state.checkpoints, generate_series(1, 10000) n WHERE key = owner`)
	for _, m := range []*metered{young, old} {
		newShop(m.Site).writePoison("dead")
		m.bytes.Store(0)
	}
	for _, leader := range []*site.Process{young.Run(), old.Run()} {
		site.Await(t, "the count of open dead letters", func() error {
			found, _ := leader.AwaitStatus()["undelivered"].(map[string]any)
			if found["open_dead_letters"] != 1.0 {
				return fmt.Errorf("got %v", found)
			}
			return nil
		})
	}
	expectSimilarTraffic(t, young, old)
}
