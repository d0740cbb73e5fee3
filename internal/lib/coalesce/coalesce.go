// Package coalesce decides when the reader of a connection flushes the output that it has made of its input (docs/adr/0014).
//
// On average there is at most one flush in each interval. After a quiet time, the first few happen as soon as the input is used up. Reading
// continues while a flush is delayed, so the interval never limits the rate of the input.
//
// The traps:
//   - TLS returns one record for each read, so a reader above it cannot tell whether more has arrived. That is why Conn is below TLS and all buffers.
//   - Go's poller wakes a thread for each packet, even if no goroutine reads. Sleeping does not avoid that, but SO_RCVLOWAT does.
//   - A connection has one read deadline, which Conn shares with its user: see applyDeadline.
package coalesce

import (
	"errors"
	"net"
	"os"
	"sync"
	"time"
)

// Output is what the reader makes of its input. Conn calls it on the reading goroutine.
type Output interface {
	// Pending reports whether some output waits for Flush.
	Pending() bool
	// Partial reports whether the input has stopped in the middle of a unit whose rest is expected at once.
	Partial() bool
	// Flush sends the pending output, and does not wait for an answer.
	Flush()
}

// Conn is a connection whose Read flushes an Output before it waits for input. Start, Stop, FlushIfDue and Hold belong to the reading goroutine.
type Conn struct {
	net.Conn
	socket socket

	output       Output // nil unless the Conn is started
	interval     time.Duration
	nextFlush    time.Time // the earliest time of the next flush
	pendingSince time.Time // zero if no output is pending
	steady       bool      // the last flushes were delayed, so single packets need not wake the reader
	held         bool      // the reader has called Hold since its last Read

	mu           sync.Mutex
	userDeadline time.Time
	ownDeadline  time.Time
}

// wakeBytes is how much input ends the wait of a steady reader. It is well below the smallest receive window, so the sender never blocks.
const wakeBytes = 32 << 10

// burst is how many flushes may follow each other without a wait, after a quiet time. A delayed flush needs a timer, which costs more than it saves
// if it joins only one or two inputs.
const burst = 4

// errDue says that a read has ended at the Conn's own deadline.
var errDue = errors.New("a flush is due")

// Wrap returns a Conn that only passes reads on until Start is called.
func Wrap(conn net.Conn) *Conn { return &Conn{Conn: conn, socket: socketOf(conn)} }

// Start makes reads flush output. No output waits for longer than interval.
func (c *Conn) Start(output Output, interval time.Duration) {
	c.output = output
	c.interval = interval
}

// Stop ends all flushes and waits. The caller must flush what is still pending.
func (c *Conn) Stop() {
	c.output = nil
	c.held = false
	c.setSteady(false)
}

// Read implements net.Conn.
func (c *Conn) Read(b []byte) (int, error) {
	if c.held {
		c.held = false
		if c.steady && c.socket.hasInput() { // it has arrived during the pause, and belongs to the same flush
			return c.Conn.Read(b)
		}
	}
	for {
		due, waits := c.FlushIfDue()
		if !waits {
			return c.Conn.Read(b)
		}
		n, err := c.readUntil(b, due)
		if !errors.Is(err, errDue) {
			return n, err
		}
		if c.steady && c.socket.hasInput() { // it belongs to the flush that is due
			return c.Conn.Read(b)
		}
		c.setSteady(false)
	}
}

// FlushIfDue flushes the pending output if it may. If waits is true, the reader must call it again by the time due. Read does all that, so only
// a reader that pauses before its reads needs this method.
func (c *Conn) FlushIfDue() (due time.Time, waits bool) { return c.flushIfDue(true) }

// Hold is FlushIfDue for a reader that cannot use its input yet, and is about to pause. A pause
// until the returned time delays no flush. That time is zero if the reader should continue at once.
func (c *Conn) Hold() (due time.Time) {
	if c.output == nil {
		return time.Time{}
	}
	c.held = true
	if due, waits := c.flushIfDue(false); waits {
		return due
	}
	return time.Time{}
}

// flushIfDue implements FlushIfDue. reads says that the reader can take the rest of a partial unit.
func (c *Conn) flushIfDue(reads bool) (due time.Time, waits bool) {
	if c.output == nil || !c.output.Pending() {
		c.pendingSince = time.Time{}
		return c.nextFlush, c.steady
	}
	now := time.Now()
	if c.pendingSince.IsZero() {
		c.pendingSince = now
	}
	if now.Before(c.nextFlush) {
		c.setSteady(true)
		return c.nextFlush, true
	}
	latest := c.pendingSince.Add(c.interval)
	awaitsRest := reads && !c.steady && c.output.Partial()
	if awaitsRest && now.Before(latest) { // or else the rest of the unit would wait for a whole interval
		return latest, true
	}
	c.output.Flush()
	c.nextFlush = c.flushAfter(now)
	c.pendingSince = time.Time{}
	return c.nextFlush, c.steady
}

// flushAfter returns the earliest time of the flush that follows one at the time now. Unused intervals are saved for a burst, but not the time by
// which a timer was late.
func (c *Conn) flushAfter(now time.Time) time.Time {
	wasDelayed := c.steady || c.pendingSince.Before(c.nextFlush)
	if wasDelayed {
		return now.Add(c.interval)
	}
	unused := min(now.Sub(c.nextFlush), (burst-1)*c.interval)
	return now.Add(c.interval - unused)
}

func (c *Conn) setSteady(steady bool) {
	if steady == c.steady {
		return
	}
	c.steady = steady
	if steady {
		c.socket.setLowWater(wakeBytes)
	} else {
		c.socket.setLowWater(1)
	}
}

// readUntil is a read that fails with errDue if no input has woken it by the time due.
func (c *Conn) readUntil(b []byte, due time.Time) (int, error) {
	c.setOwnDeadline(due)
	n, err := c.Conn.Read(b)
	c.setOwnDeadline(time.Time{})
	if errors.Is(err, os.ErrDeadlineExceeded) && !c.userDeadlinePassed() {
		return 0, errDue
	}
	return n, err
}

func (c *Conn) setOwnDeadline(t time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.ownDeadline = t
	_ = c.applyDeadline() // it fails only on a closed connection, and so does the next read
}

func (c *Conn) userDeadlinePassed() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return !c.userDeadline.IsZero() && !time.Now().Before(c.userDeadline)
}

// SetReadDeadline implements net.Conn.
func (c *Conn) SetReadDeadline(t time.Time) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.userDeadline = t
	return c.applyDeadline()
}

// SetDeadline implements net.Conn.
func (c *Conn) SetDeadline(t time.Time) error {
	return errors.Join(c.SetReadDeadline(t), c.SetWriteDeadline(t))
}

// applyDeadline gives the connection the earlier of the two deadlines. The caller holds c.mu.
func (c *Conn) applyDeadline() error {
	ownIsFirst := !c.ownDeadline.IsZero() && (c.userDeadline.IsZero() || c.ownDeadline.Before(c.userDeadline))
	if ownIsFirst {
		return c.Conn.SetReadDeadline(c.ownDeadline)
	}
	return c.Conn.SetReadDeadline(c.userDeadline)
}
