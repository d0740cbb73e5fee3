package polling

import (
	"bytes"
	"errors"
	"net"
	"net/url"
	"sync"
	"testing"

	"github.com/walferry/walferry/internal/testkit/site"
	network "github.com/walferry/walferry/internal/testkit/world"
)

// The connection that renews the lease still works, so no standby would take over.
func TestSessionEndsIfItsReaderCannotLogIn(t *testing.T) {
	t.Parallel()
	w := toJetStream(site.New(t))
	dsn, err := url.Parse(w.dsn)
	w.Check(err)
	proxy := network.NewProxy(t, dsn.Host)
	dsn.Host = proxy.Listener.Addr().String()
	w.dsn = dsn.String()
	w.setUp(bySnapshot.keys).Exec(insert(1))

	swallow := sync.OnceFunc(proxy.SwallowNew)
	proxy.Mu.Lock()
	proxy.Carry = func(to net.Conn, chunk []byte, _ bool) error {
		if bytes.Contains(chunk, []byte("witnessed = true")) { // a session writes this before it starts its reader
			swallow()
		}
		_, err := to.Write(chunk)
		return err
	}
	proxy.Mu.Unlock()

	bridge := w.run()
	site.Await(t, "the end of the session", func() error {
		if bridge.Status()["state"] == "streaming" {
			return errors.New("it is still streaming")
		}
		return nil
	})
	proxy.Heal()
	w.expect("1")
}
