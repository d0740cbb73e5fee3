package kafkaclient

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"net"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// tooManyConnects is the text with which Amazon MSK refuses a login because too many have come within a second.
// Its code is that of a wrong password.
const tooManyConnects = "Too many connects"

// ThrottledError is the error of a connection whose login the broker has refused only for now.
type ThrottledError struct{}

func (ThrottledError) Error() string { return "the broker throttles logins: " + tooManyConnects }

// Temporary makes kgo repeat the request on a new connection.
func (ThrottledError) Temporary() bool { return true }

// ThrottledHint is the advice for a ThrottledError that lasts.
const ThrottledHint = "MSK limits new connections with IAM, to four a second on kafka.t3.small: " +
	"look for clients that reconnect often, or choose a larger broker"

// WhileThrottled repeats do until it ends without a ThrottledError, or ctx ends. It is for a request to one broker, which kgo repeats once after a
// throttled login, and never if an open connection had to log in again. That request was not sent. The client's dialer makes the pauses.
func WhileThrottled(ctx context.Context, do func() error) error {
	err := do()
	for errors.Is(err, ThrottledError{}) && ctx.Err() == nil {
		next := do()
		if next != nil && ctx.Err() != nil {
			return WithCause(ctx, err)
		}
		err = next
	}
	return err
}

// NoticeThrottling returns conn, but a throttled login ends with a ThrottledError, after a call of throttled.
// kgo has no hook that could change the error of a login, and it never repeats a refused one.
func NoticeThrottling(conn net.Conn, throttled func()) net.Conn {
	return &loginConn{Conn: conn, throttled: throttled}
}

type loginConn struct {
	net.Conn
	throttled func()
	logsIn    atomic.Bool // the last request was a SASLAuthenticate
	tail      []byte      // the end of what was read of its answer, which may come in pieces
}

// Write sends a request. kgo writes each with one call, and has no other in flight during a login.
func (c *loginConn) Write(request []byte) (int, error) {
	const keyAt, keyEnd = 4, 6
	isLogin := len(request) >= keyEnd && kmsg.Key(binary.BigEndian.Uint16(request[keyAt:])) == kmsg.SASLAuthenticate
	c.logsIn.Store(isLogin)
	return c.Conn.Write(request) //nolint:wrapcheck // kgo looks at the type of the error
}

func (c *loginConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if c.logsIn.Load() {
		c.tail = append(c.tail, p[:n]...)
		if bytes.Contains(c.tail, []byte(tooManyConnects)) {
			c.throttled()
			return 0, ThrottledError{}
		}
		c.tail = c.tail[max(0, len(c.tail)-len(tooManyConnects)):]
	}
	return n, err //nolint:wrapcheck // likewise
}
