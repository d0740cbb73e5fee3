package coalesce

import (
	"net"
	"strings"
	"testing"
	"time"
)

func connect(t *testing.T) (conn, peer net.Conn) {
	t.Helper()
	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	if conn, err = new(net.Dialer).DialContext(t.Context(), "tcp", listener.Addr().String()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	if peer, err = listener.Accept(); err != nil {
		t.Fatal(err)
	}
	return conn, peer
}

// No flush is due before the end of this test. So it ends only if input that fills the buffers, and the end of the input, wake the reader.
func TestOnlyMuchInputWakesASteadyReader(t *testing.T) {
	const packets, bulk = 200, 16 << 20
	conn, peer := connect(t)
	r := feed(t, conn, peer, time.Hour, func(_ *reader, send func(string)) {
		for range packets {
			send("x")
			<-time.After(time.Millisecond)
		}
	})
	if r.reads > packets/4 || r.flushed+r.pending != packets {
		t.Errorf("%d reads got %d of %d packets, want few reads", r.reads, r.flushed+r.pending, packets)
	}

	conn, peer = connect(t)
	r = feed(t, conn, peer, time.Hour, func(_ *reader, send func(string)) {
		for range 2 * burst {
			send("x")
			<-time.After(time.Millisecond)
		}
		send(strings.Repeat("x", bulk))
	})
	if got := r.flushed + r.pending; got != 2*burst+bulk || r.flushes > burst {
		t.Errorf("got %d bytes and %d flushes, want %d and at most %d", got, r.flushes, 2*burst+bulk, burst)
	}
}
