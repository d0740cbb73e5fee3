package polling

import (
	"bytes"
	"errors"
	"net"
	"sync"
	"testing"

	"github.com/walferry/walferry/internal/testkit/site"
)

// The connection that renews the lease still works, so no standby would take over.
func TestSessionEndsIfItsReaderCannotLogIn(t *testing.T) {
	t.Parallel()
	w := toJetStream(site.New(t))
	proxy := w.throughProxy()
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
