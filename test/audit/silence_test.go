package audit

import (
	"net/url"
	"testing"

	"github.com/walferry/walferry/internal/testkit/site"
	"github.com/walferry/walferry/internal/testkit/world"
)

func TestKeepOutlivesAConnectionThatStaysSilent(t *testing.T) {
	with(t, []site.Source{site.WAL, site.Polling}, func(s *shop) {
		s.create("")
		dsn, err := url.Parse(s.DSN)
		s.Check(err)
		proxy := world.NewProxy(s.T, dsn.Host)
		dsn.Host = proxy.Listener.Addr().String()
		s.DSN = dsn.String()
		s.start(keeping)
		proxy.SwallowNew()
		s.bridge.AwaitOutput("no answer from Postgres")
		proxy.Heal()
		s.send(3, 5)
		s.AwaitQuery("0", "SELECT count(*) FROM outbox")
	})
}
