package age

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/testkit/aged"
	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
	"github.com/walferry/walferry/internal/testkit/world"
)

func TestAnIdleBridgeDoesNotReadItsStoreAgain(t *testing.T) {
	t.Run("kafka", func(t *testing.T) {
		t.Parallel()
		d := newCluster(t).deploy(t, 1, world.AtLeastOnce)
		expectIdle(d.Site, &d.sent)
	})
	for _, store := range []string{"jetstream", "postgres"} {
		t.Run(store, func(t *testing.T) {
			t.Parallel()
			pg := site.Postgres(t, servers.PostgresOptions{})
			s := site.On(t, pg)
			var sent atomic.Int64
			postgres := countingProxy(t, fmt.Sprint("127.0.0.1:", pg.Port()), &sent)
			nats := countingProxy(t, strings.TrimPrefix(brokers.JetStream(s).Address(), "nats://"), &sent)
			file := fmt.Sprintf(`
databases: [{name: $NAME, dsn: 'postgres://postgres@%s/$NAME', slot: $NAME, publication: p, outbox: [{table: outbox}]}]
sink: {nats: {url: 'nats://%s'}}`, postgres.Listener.Addr(), nats.Listener.Addr())
			if store == "postgres" {
				file += "\nstate: {store: postgres}"
			}
			s.Configure(file)
			s.Do(0, "init")
			expectIdle(s, &sent)
		})
	}
}

// expectIdle requires that a bridge without events gets less than its store has, in a time with a check for losses.
func expectIdle(s *site.Site, sent *atomic.Int64) {
	const stored = 800_000
	const window = 65 * time.Second
	aged.Fill(s, 0)
	aged.Enlarge(s, stored)
	p := s.Run()
	s.Exec(site.InsertOutbox, "k", "1")
	s.CaughtUp()
	for range 2 { // the first window may have reads of the start
		before := sent.Load()
		<-time.After(window)
		got := sent.Load() - before
		s.T.Logf("%d bytes in %s", got, window)
		if got < stored {
			p.AwaitState("streaming")
			return
		}
	}
	s.T.Errorf("want less than %d bytes", stored)
}
