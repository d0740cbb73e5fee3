//go:build rabbitmq

package rabbitmq

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"testing"
)

// proxy stands before RabbitMQ, and disturbs its confirms.
type proxy struct {
	addr    string
	paused  sync.RWMutex // locked: confirms are held back
	cut     atomic.Bool  // the next confirm ends its connection instead
	swallow atomic.Bool  // confirms vanish, and all else passes
}

func newProxy(t *testing.T, server string) *proxy {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	check(t, err)
	t.Cleanup(func() { listener.Close() })
	p := &proxy{addr: listener.Addr().String()}
	go func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			go p.serve(client, server)
		}
	}()
	return p
}

func (p *proxy) serve(client net.Conn, addr string) {
	defer client.Close()
	server, err := net.Dial("tcp", addr)
	if err != nil {
		return
	}
	defer server.Close()
	go func() {
		defer server.Close()
		_, _ = io.Copy(server, client)
	}()
	const method, header = 1, 7
	basicAck := []byte{0, 60, 0, 80}
	for frames := bufio.NewReader(server); ; {
		start, err := frames.Peek(header)
		if err != nil {
			return
		}
		frame := make([]byte, header+binary.BigEndian.Uint32(start[3:])+1)
		if _, err := io.ReadFull(frames, frame); err != nil {
			return
		}
		if frame[0] == method && bytes.HasPrefix(frame[header:], basicAck) {
			p.paused.RLock()
			cut := p.cut.CompareAndSwap(true, false)
			p.paused.RUnlock()
			if cut {
				return
			}
			if p.swallow.Load() {
				continue
			}
		}
		if _, err := client.Write(frame); err != nil {
			return
		}
	}
}
