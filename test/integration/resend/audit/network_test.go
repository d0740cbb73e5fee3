package audit

import (
	"fmt"
	"net/url"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/testkit/netfault"
	"github.com/walferry/walferry/internal/testkit/site"
	"github.com/walferry/walferry/internal/testkit/world"
)

func TestKeepOutlivesAConnectionThatStaysSilent(t *testing.T) {
	with(t, []site.Source{site.WAL, site.Polling}, func(s *shop) {
		s.create("")
		proxy := s.throughProxy()
		s.start(keeping)
		proxy.SwallowNew()
		s.bridge.AwaitOutput("no answer from Postgres")
		proxy.Heal()
		s.send(3, 5)
		s.AwaitQuery("0", "SELECT count(*) FROM outbox")
	})
}

// The round trips make the first steps of a scan slower than the writer.
func TestKeepOvertakesTheWritersOfADistantServer(t *testing.T) {
	with(t, []site.Source{site.WAL}, func(s *shop) {
		s.create("")
		proxy := s.throughProxy()
		s.start(keeping)
		proxy.Delay(50 * time.Millisecond)
		s.Exec(insert("outbox", 3, 5))
		world.AwaitWithin(s.T, 5*time.Minute, "the old rows to be pruned", func() error {
			s.Exec(`INSERT INTO outbox (aggregateid, at) SELECT n, clock_timestamp() - interval '1 year' FROM generate_series(1, 500) n;
				SELECT pg_sleep(0.4)`)
			if left := s.Query("SELECT count(*) FROM outbox WHERE at = " + hour(5)); left != "0" {
				return fmt.Errorf("%s are left", left)
			}
			return nil
		})
	})
}

// throughProxy puts a proxy between walferry and Postgres.
func (s *shop) throughProxy() *netfault.Proxy {
	dsn, err := url.Parse(s.DSN)
	s.Check(err)
	proxy := netfault.NewProxy(s.T, dsn.Host)
	dsn.Host = proxy.Listener.Addr().String()
	s.DSN = dsn.String()
	return proxy
}
