// Package netfault has a TCP proxy that delays, drops and resets what it carries.
package netfault

import (
	"bytes"
	"context"
	"net"
	"sync"
	"testing"
	"time"
)

// Proxy is a TCP proxy in front of one server, and the network's faults.
type Proxy struct {
	Listener net.Listener
	pumps    sync.WaitGroup

	Mu       sync.Mutex // guards the following
	upstream string
	links    map[*link]bool
	latency  time.Duration // of each chunk of bytes, either way
	budget   int           // bytes from the server until a reset; negative: without end
	hole     bool          // new connections are swallowed
	hangsUp  bool          // each request closes its connection
	Carry    Carrier       // nil: at once and whole
}

// Carrier writes a chunk of bytes to one side of a connection in a way of its own.
type Carrier func(to net.Conn, chunk []byte, fromServer bool) error

// link is one connection through a proxy.
type link struct {
	client, server net.Conn
	swallowed      bool // nothing comes through any more, and nobody is told
}

// NewProxy listens for connections to upstream until the end of the test.
func NewProxy(t *testing.T, upstream string) *Proxy {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	p := &Proxy{upstream: upstream, Listener: listener, links: map[*link]bool{}, budget: -1}
	p.pumps.Go(p.accept)
	t.Cleanup(func() {
		_ = listener.Close()
		p.Reset()
		p.pumps.Wait()
	})
	return p
}

// SetUpstream is for a server that must know the proxy's address before it starts.
func (p *Proxy) SetUpstream(addr string) {
	p.Mu.Lock()
	defer p.Mu.Unlock()
	p.upstream = addr
}

// Dial connects through the proxy, whatever the address.
func (p *Proxy) Dial(ctx context.Context, network, _ string) (net.Conn, error) {
	return (&net.Dialer{}).DialContext(ctx, network, p.Listener.Addr().String())
}

func (p *Proxy) accept() {
	for {
		client, err := p.Listener.Accept()
		if err != nil {
			return // closed at the end of the test
		}
		p.Mu.Lock()
		upstream := p.upstream
		p.Mu.Unlock()
		server, err := net.Dial("tcp", upstream)
		if err != nil {
			_ = client.Close()
			continue
		}
		l := &link{client: client, server: server}
		p.Mu.Lock()
		l.swallowed = p.hole
		p.links[l] = true
		p.Mu.Unlock()
		p.pumps.Go(func() { p.pump(l, client, server, false) })
		p.pumps.Go(func() { p.pump(l, server, client, true) })
	}
}

// pump carries one direction until either side closes.
func (p *Proxy) pump(l *link, from, to net.Conn, fromServer bool) {
	buffer := make([]byte, 32<<10)
	for {
		n, err := from.Read(buffer)
		n, latency, cut := p.admit(l, n, fromServer)
		if latency > 0 && n > 0 {
			<-time.After(latency)
		}
		if n > 0 {
			if writeErr := p.write(to, buffer[:n], fromServer); writeErr != nil && err == nil {
				err = writeErr
			}
		}
		if cut {
			p.Reset()
		}
		if err != nil && !p.swallows(l) {
			_, _ = from.Close(), to.Close() // one of them has failed
			p.Mu.Lock()
			delete(p.links, l)
			p.Mu.Unlock()
		}
		if err != nil {
			return
		}
	}
}

func (p *Proxy) write(to net.Conn, chunk []byte, fromServer bool) error {
	p.Mu.Lock()
	carry, hangsUp := p.Carry, p.hangsUp
	p.Mu.Unlock()
	if hangsUp && !fromServer {
		return net.ErrClosed
	}
	if carry != nil {
		return carry(to, chunk, fromServer)
	}
	_, err := to.Write(chunk)
	return err
}

// admit says how many of n bytes come through, how late, and whether the budget ends there.
func (p *Proxy) admit(l *link, n int, fromServer bool) (admitted int, latency time.Duration, cut bool) {
	p.Mu.Lock()
	defer p.Mu.Unlock()
	if l.swallowed {
		return 0, 0, false
	}
	if fromServer && p.budget >= 0 {
		if n >= p.budget {
			n, cut = p.budget, true
			p.budget = -1
		} else {
			p.budget -= n
		}
	}
	return n, p.latency, cut
}

func (p *Proxy) swallows(l *link) bool {
	p.Mu.Lock()
	defer p.Mu.Unlock()
	return l.swallowed
}

// Reset ends all connections with RST.
func (p *Proxy) Reset() {
	p.Mu.Lock()
	defer p.Mu.Unlock()
	for l := range p.links {
		for _, c := range []net.Conn{l.client, l.server} {
			_ = c.(*net.TCPConn).SetLinger(0)
			_ = c.Close()
		}
	}
	clear(p.links)
}

// BlackHole swallows everything on all connections, the open ones for ever, new ones
// until heal.
func (p *Proxy) BlackHole() {
	p.Mu.Lock()
	defer p.Mu.Unlock()
	p.hole = true
	for l := range p.links {
		l.swallowed = true
	}
}

// SwallowNew is BlackHole for new connections only.
func (p *Proxy) SwallowNew() {
	p.Mu.Lock()
	defer p.Mu.Unlock()
	p.hole = true
}

// HangUp closes each connection when its client sends something, until Heal. The client reads EOF.
func (p *Proxy) HangUp() {
	p.Mu.Lock()
	defer p.Mu.Unlock()
	p.hangsUp = true
}

// Heal ends BlackHole, SwallowNew and HangUp for new connections.
func (p *Proxy) Heal() {
	p.Mu.Lock()
	defer p.Mu.Unlock()
	p.hole, p.hangsUp = false, false
}

// ResetAfter resets all connections after so many more bytes from the server.
func (p *Proxy) ResetAfter(bytes int) {
	p.Mu.Lock()
	defer p.Mu.Unlock()
	p.budget = bytes
}

// Delay holds back each chunk of bytes, in both directions.
func (p *Proxy) Delay(latency time.Duration) {
	p.Mu.Lock()
	defer p.Mu.Unlock()
	p.latency = latency
}

// HoldAt delays the requests that contain a text, until release is called. held is closed when the first has arrived.
func (p *Proxy) HoldAt(text string) (held <-chan struct{}, release func()) {
	arrived := make(chan struct{})
	released := make(chan struct{})
	wait := sync.OnceFunc(func() {
		close(arrived)
		<-released
	})
	p.Mu.Lock()
	defer p.Mu.Unlock()
	p.Carry = func(to net.Conn, chunk []byte, fromServer bool) error {
		if !fromServer && bytes.Contains(chunk, []byte(text)) {
			wait()
		}
		_, err := to.Write(chunk)
		return err
	}
	return arrived, func() { close(released) }
}
