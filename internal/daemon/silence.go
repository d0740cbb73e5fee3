package daemon

import (
	"context"
	"fmt"
	"net"
	"sync/atomic"
	"time"
)

// firstAnswer is how long Postgres may take to answer a new connection of the upkeep. Later it may be silent for upkeepTimeout.
const firstAnswer = 15 * time.Second

// limitedConn fails if Postgres stays silent. A proxy that has lost its server may still answer TCP's keepalives, and nobody would
// interrupt an audit or a prune that waits for it.
type limitedConn struct {
	net.Conn
	answered atomic.Bool
}

func dialLimited(ctx context.Context, network, addr string) (net.Conn, error) {
	conn, err := (&net.Dialer{Timeout: firstAnswer}).DialContext(ctx, network, addr)
	if err != nil {
		return nil, err
	}
	return &limitedConn{Conn: conn}, nil
}

// Read has a timer of its own, because pgx uses the deadlines of the connection.
func (c *limitedConn) Read(b []byte) (int, error) {
	limit := firstAnswer
	if c.answered.Load() {
		limit = upkeepTimeout
	}
	silence := time.AfterFunc(limit, func() { _ = c.Close() }) // the read then fails
	n, err := c.Conn.Read(b)
	if !silence.Stop() {
		return n, fmt.Errorf("no answer from Postgres within %s", limit)
	}
	c.answered.Store(true)
	return n, err
}
