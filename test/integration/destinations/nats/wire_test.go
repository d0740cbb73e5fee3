package nats

import (
	"bufio"
	"bytes"
	"context"
	"io"
	"net"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/testkit/site"
)

// wire is between walferry and a real server, and can hold back or drop the frames of the protocol.
type wire struct {
	mu sync.Mutex
	// up and down, if not nil, say whether a frame to or from the server passes. send sends it later.
	up, down func(frame []byte, send func()) bool
	paused   chan struct{} // if not nil, nothing from the server passes until it is closed
}

func (w *wire) set(change func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	change()
}

func (w *wire) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	server, err := new(net.Dialer).DialContext(ctx, network, addr)
	if err != nil {
		return nil, err
	}
	client, near := net.Pipe()
	go w.carry(near, server, &w.up)
	go w.carry(server, near, &w.down)
	return client, nil
}

// listen returns a URL that leads to a server through the wire.
func (w *wire) listen(t *testing.T, addr string) string {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	t.Cleanup(func() { listener.Close() })
	go func() {
		for {
			near, err := listener.Accept()
			if err != nil {
				return
			}
			server, err := net.Dial("tcp", addr)
			if err != nil {
				near.Close()
				continue
			}
			go w.carry(near, server, &w.up)
			go w.carry(server, near, &w.down)
		}
	}()
	return "nats://" + listener.Addr().String()
}

func (w *wire) carry(from, to net.Conn, filter *func([]byte, func()) bool) {
	defer to.Close()
	for r := bufio.NewReaderSize(from, 64<<10); ; {
		frame, err := r.ReadBytes('\n')
		if err != nil {
			return
		}
		switch words := bytes.Fields(frame); string(words[0]) {
		case "PUB", "HPUB", "MSG", "HMSG":
			size, _ := strconv.Atoi(string(words[len(words)-1]))
			body := make([]byte, size+2)
			if _, err := io.ReadFull(r, body); err != nil {
				return
			}
			frame = append(frame, body...)
		}
		send := func() { _, _ = to.Write(frame) } // the other direction notices a break
		w.mu.Lock()
		passes, paused := *filter == nil || (*filter)(frame, send), w.paused
		w.mu.Unlock()
		if paused != nil && filter == &w.down {
			<-paused
		}
		if passes {
			send()
		}
	}
}

// Pause implements sinktest.Destination.
func (w *wire) Pause() (resume func()) {
	paused := make(chan struct{})
	w.set(func() { w.paused = paused })
	return func() {
		w.set(func() { w.paused = nil })
		close(paused)
	}
}

// LoseAnswer implements sinktest.Destination.
func (w *wire) LoseAnswer() (lost func() bool) {
	held := w.catch(&w.down, `{"stream":`)
	return func() bool { return len(held) > 0 }
}

// catch holds back the first frame with that text. The channel gets the function that sends it.
func (w *wire) catch(direction *func([]byte, func()) bool, text string) chan func() {
	held := make(chan func(), 1)
	w.set(func() {
		*direction = func(frame []byte, send func()) bool {
			if !bytes.Contains(frame, []byte(text)) {
				return true
			}
			held <- send
			*direction = nil
			return false
		}
	})
	return held
}

func receive(t *testing.T, held chan func()) (send func()) {
	t.Helper()
	select {
	case send = <-held:
	case <-time.After(site.Patience):
		t.Fatal("the frame has not come")
	}
	return send
}
