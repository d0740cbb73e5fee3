package netfault

import (
	"bytes"
	"net"
	"slices"
	"sync"
	"testing"
	"time"
)

// Distance is a TCP proxy that makes a server distant without limiting the rate, and counts what its clients do.
// It holds back only the server's bytes, by a whole round trip.
type Distance struct {
	listener net.Listener
	pumps    sync.WaitGroup

	mu        sync.Mutex // guards the following
	upstream  string
	roundTrip time.Duration
	open      map[net.Conn]bool
	traffic   Traffic
}

// Traffic is what the clients of a Distance have done.
type Traffic struct {
	Connections int
	MostAtOnce  int // connections
	Requests    []Request
}

// Request is the first bytes that a client has sent after an answer. So each is one round trip.
type Request struct {
	At         time.Time
	Connection int // from 1
	Text       string
}

// NewDistance listens until the end of the test. upstream may be set later.
func NewDistance(t testing.TB, upstream string) *Distance {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	d := &Distance{listener: listener, upstream: upstream, open: map[net.Conn]bool{}}
	d.pumps.Go(d.accept)
	t.Cleanup(func() {
		_ = listener.Close()
		d.locked(func() {
			for client := range d.open {
				_ = client.Close()
			}
		})
		d.pumps.Wait()
	})
	return d
}

// Addr returns the address for clients.
func (d *Distance) Addr() string { return d.listener.Addr().String() }

// SetUpstream is for a server that must know the proxy's address before it starts.
func (d *Distance) SetUpstream(addr string) { d.locked(func() { d.upstream = addr }) }

// Set changes the time of a round trip.
func (d *Distance) Set(roundTrip time.Duration) { d.locked(func() { d.roundTrip = roundTrip }) }

// During returns the traffic while do runs.
func (d *Distance) During(do func()) (traffic Traffic) {
	d.locked(func() { d.traffic = Traffic{} })
	do()
	d.locked(func() {
		traffic = d.traffic
		traffic.Requests = slices.Clone(traffic.Requests)
	})
	return traffic
}

func (d *Distance) locked(do func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	do()
}

func (d *Distance) accept() {
	for {
		client, err := d.listener.Accept()
		if err != nil {
			return // closed at the end of the test
		}
		c := &distantClient{Distance: d, client: client, answered: true}
		var upstream string
		d.locked(func() {
			upstream = d.upstream
			d.open[client] = true
			d.traffic.Connections++
			d.traffic.MostAtOnce = max(d.traffic.MostAtOnce, len(d.open))
			c.number = d.traffic.Connections
		})
		d.pumps.Go(func() { c.serve(upstream) })
	}
}

// distantClient is one connection through a Distance. It reports no errors: both sides see that their connection ends.
type distantClient struct {
	*Distance
	client   net.Conn
	number   int
	answered bool // since the last request; mu guards it
}

type delayed struct {
	bytes []byte
	due   time.Time
}

func (c *distantClient) serve(upstream string) {
	defer c.locked(func() { delete(c.open, c.client) })
	defer func() { _ = c.client.Close() }()
	server, err := net.Dial("tcp", upstream)
	if err != nil {
		return
	}
	answers := make(chan delayed, 16<<10)
	c.pumps.Go(func() {
		readAll(c.client, func(request []byte) {
			c.count(request)
			_, _ = server.Write(request)
		})
		c.locked(func() { delete(c.open, c.client) })
		_ = server.Close()
	})
	c.pumps.Go(func() {
		defer close(answers)
		readAll(server, func(answer []byte) {
			var due time.Time
			c.locked(func() { due = time.Now().Add(c.roundTrip) })
			answers <- delayed{bytes.Clone(answer), due}
		})
	})
	for answer := range answers {
		if left := time.Until(answer.due); left > 0 {
			<-time.After(left)
		}
		c.locked(func() { c.answered = true })
		_, _ = c.client.Write(answer.bytes)
	}
}

func (c *distantClient) count(request []byte) {
	const goodbyeToPostgres = "X\x00\x00\x00\x04"
	const kept = 200
	c.locked(func() {
		if c.answered && string(request) != goodbyeToPostgres {
			c.traffic.Requests = append(c.traffic.Requests, Request{time.Now(), c.number, string(request[:min(len(request), kept)])})
		}
		c.answered = false
	})
}

func readAll(from net.Conn, each func([]byte)) {
	buffer := make([]byte, 64<<10)
	for {
		n, err := from.Read(buffer)
		if err != nil {
			return
		}
		each(buffer[:n])
	}
}
