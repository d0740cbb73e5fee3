//go:build pooler

package polling

import (
	"bytes"
	"net"
	"net/url"
	"sync"
	"testing"

	"github.com/walferry/walferry/internal/testkit/netfault"
	"github.com/walferry/walferry/internal/testkit/site"
)

// Each session of the first instance hangs at the same statement, while its other connections work. The test takes a minute.
func TestSessionThatHangsWhileItOpens(t *testing.T) {
	t.Parallel()
	w := toFile(site.New(t)).setUp(bySnapshot.keys)
	w.Exec(insert(1))
	direct := w.dsn
	dsn, err := url.Parse(direct)
	w.Check(err)
	proxy := netfault.NewProxy(t, dsn.Host)
	hangs := make(chan struct{})
	hang := sync.OnceFunc(func() { close(hangs) })
	proxy.Mu.Lock()
	proxy.Carry = func(to net.Conn, chunk []byte, _ bool) error {
		if bytes.Contains(chunk, []byte("explain select")) {
			hang()
			return nil
		}
		_, err := to.Write(chunk)
		return err
	}
	proxy.Mu.Unlock()

	dsn.Host = proxy.Listener.Addr().String()
	w.dsn, w.poll = dsn.String(), "interval: 20ms, lease: 30s"
	first := w.configure(bySnapshot.keys).Run()
	<-hangs
	w.dsn = direct
	w.configure(bySnapshot.keys).Run().AwaitState("standby")
	first.AwaitOutput("the session was not open in time")
	w.expect("1")
}
