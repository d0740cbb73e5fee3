package kafkabroker

import (
	"net"
	"slices"
	"sync"
	"time"
)

// writePiece is how much a connection must take within the timeout of a write.
const writePiece = 256 << 10

// renewingConn makes the timeout of a write count from its last progress. kgo allows each request ten seconds, whatever its size, and then sends
// it again. So a large one would never pass a slow link. The connection belongs below TLS, which writes a request in many calls.
type renewingConn struct {
	net.Conn

	mu      sync.Mutex    // kgo ends a write from another goroutine, with a deadline that has passed
	timeout time.Duration // not positive if the deadline is not to be renewed
}

func (c *renewingConn) SetWriteDeadline(at time.Time) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.timeout = time.Until(at)
	return c.Conn.SetWriteDeadline(at) //nolint:wrapcheck // kgo looks at the type of the error
}

func (c *renewingConn) SetDeadline(at time.Time) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.timeout = 0
	return c.Conn.SetDeadline(at) //nolint:wrapcheck // likewise
}

func (c *renewingConn) Write(p []byte) (written int, err error) {
	for piece := range slices.Chunk(p, writePiece) {
		n, err := c.Conn.Write(piece)
		written += n
		if err != nil {
			return written, err //nolint:wrapcheck // likewise
		}
		c.renew()
	}
	return written, nil
}

func (c *renewingConn) renew() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.timeout > 0 {
		_ = c.Conn.SetWriteDeadline(time.Now().Add(c.timeout)) // the next write reports a closed connection
	}
}
