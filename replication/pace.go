package replication

import (
	"bufio"
	"net"
	"time"

	"github.com/walferry/walferry/internal/lib/coalesce"
)

// paced is a connection that pauses before each read during a backlog. Fewer, larger reads make Postgres send faster (docs/adr/0010).
//
// A walsender sends each message in its own TCP segment (TCP_NODELAY). That costs the two kernels more than decoding costs Postgres. The kernel
// coalesces queued messages only while the receiver's window is full. So a reader that is faster than the walsender slows it down.
//
// The average segment size shows whether messages were coalesced. If segments are small, the pause before a Read grows; otherwise it shrinks. Time
// spent processing the data has the same effect as a pause.
type paced struct {
	net.Conn
	in        *bufio.Reader // buffers small reads, because TLS reads a few bytes at a time; large reads bypass the buffer
	maxDelay  func() time.Duration
	received  func() (bytes, segments uint64)
	fixBuffer func(fixed bool) // locks or unlocks the size of the socket's receive buffer; nil if the size is never locked
	pause     time.Duration

	bytes, segments uint64 // TCP totals received as of the last paced Read

	stalled bool // reading has stopped, so the kernel may resize the receive buffer
	changed int  // number of consecutive activity samples that disagree with the stalled field
}

// The connection counts as stalled after stallAfter consecutive samples without read activity. It counts as resumed after readAgain consecutive
// samples with activity; by then the queued data has been read.
const stallAfter, readAgain = 2, 10

// reading records whether the connection is being read, and unlocks the receive buffer's size during a stall. It is called ten times a second.
func (c *paced) reading(reads bool) {
	limit := stallAfter
	if c.stalled {
		limit = readAgain
	}
	c.changed++
	if reads != c.stalled {
		c.changed = 0
	}
	if c.changed >= limit && c.fixBuffer != nil {
		c.stalled, c.changed = !c.stalled, 0
		c.fixBuffer(!c.stalled)
	}
}

// ReceiveBuffer is the SO_RCVBUF, in bytes, of a low-latency replication connection. It is small, so that it is usually full and the sender coalesces
// messages. Every Linux grants this size, because it is the usual net.core.rmem_max.
const ReceiveBuffer = 208 << 10

const (
	// joined is the average TCP segment size from which messages count as coalesced. A single-row message has about 300 bytes. Coalesced segments
	// have tens of thousands of bytes on loopback, and at least eight thousand over a network, thanks to offloading.
	joined    = 4 << 10
	pauseMax  = 20 * time.Millisecond
	pauseStep = 100 * time.Microsecond
)

// PaceReads wraps conn to pause before reads, so that the sender coalesces messages. It returns conn unchanged if the kernel does not count segments,
// or for a Unix socket, which does not coalesce. buffer is the size of the caller's read buffer in bytes. maxDelay returns how long the next read may
// be delayed, and runs on the reading goroutine.
func PaceReads(conn net.Conn, buffer int, maxDelay func() time.Duration) net.Conn {
	received, fixBuffer := tcpReceived(conn)
	if received == nil {
		return conn
	}
	p := &paced{Conn: conn, maxDelay: maxDelay, received: received, fixBuffer: fixBuffer}
	p.in = bufio.NewReaderSize((*pacedReader)(p), buffer/2)
	return p
}

// Read implements net.Conn.
func (c *paced) Read(b []byte) (int, error) { return c.in.Read(b) }

// pacedReader is the unbuffered side of a paced connection: it pauses, and then reads from the underlying net.Conn.
type pacedReader paced

func (c *pacedReader) Read(b []byte) (int, error) {
	maxDelay := c.maxDelay()
	if maxDelay == 0 {
		return c.Conn.Read(b)
	}
	if flushing, ok := c.Conn.(*coalesce.Conn); ok { // events that were read must not wait for the pause
		flushing.FlushIfDue()
	}
	<-time.After(min(c.pause, maxDelay))
	n, err := c.Conn.Read(b)
	c.adapt()
	return n, err
}

// adapt adjusts the pause before reads: up by 1/4 if the received TCP segments were small, otherwise down by 1/32. A pause that is too short costs
// much more than one that is too long.
func (c *pacedReader) adapt() {
	bytes, segments := c.received()
	if n := segments - c.segments; n > 0 {
		if (bytes-c.bytes)/n < joined {
			c.pause = min(c.pause+c.pause/4+pauseStep, pauseMax)
		} else {
			c.pause -= c.pause / 32
		}
	}
	c.bytes, c.segments = bytes, segments
}
