package daemon

import (
	"net"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"
)

// shortSilence is how long a connection may be silent if it is new, or if the bridge has lost its session since it was opened.
// Others may be silent for upkeepTimeout.
const shortSilence = 15 * time.Second

// limitedConn fails if Postgres stays silent. A proxy that has lost its server may still answer TCP's keepalives, and nobody would
// interrupt an audit or a prune that waits for it.
type limitedConn struct {
	net.Conn
	log      zerolog.Logger
	suspect  func() bool
	answered atomic.Bool
}

// Read has a timer of its own, because pgx uses the deadlines of the connection.
func (c *limitedConn) Read(b []byte) (int, error) {
	returned := make(chan struct{})
	defer close(returned)
	timer := time.AfterFunc(shortSilence, func() { c.closeUnless(returned) })
	defer timer.Stop()
	n, err := c.Conn.Read(b)
	c.answered.Store(true)
	return n, err
}

// closeUnless ends a read that has waited for shortSilence, unless it returns within its limit.
func (c *limitedConn) closeUnless(returned <-chan struct{}) {
	waited := shortSilence
	for ; waited < upkeepTimeout && c.answered.Load() && !c.suspect(); waited += shortSilence {
		select {
		case <-returned:
			return
		case <-time.After(shortSilence):
		}
	}
	c.log.Warn().Stringer("waited", waited).Msg("an audit or a prune has got no answer from Postgres, and closes its connection")
	_ = c.Close() // the read then fails
}
