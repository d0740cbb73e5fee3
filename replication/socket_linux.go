package replication

import (
	"errors"
	"net"
	"time"

	"golang.org/x/sys/unix"

	"github.com/walferry/walferry/internal/lib/coalesce"
)

// near is the longest round-trip time at which a socket buffer of ReceiveBuffer bytes does not slow replication: it still allows 200 MB/s.
const near = time.Millisecond

// tcpConn returns the TCP connection that conn is or wraps, or nil.
func tcpConn(conn net.Conn) *net.TCPConn {
	if wrapper, ok := conn.(*coalesce.Conn); ok {
		conn = wrapper.Conn
	}
	tcp, _ := conn.(*net.TCPConn)
	return tcp
}

// onSocket calls f with the file descriptor of a TCP connection.
func onSocket(conn net.Conn, f func(fd int) error) error {
	tcp := tcpConn(conn)
	if tcp == nil {
		return errors.ErrUnsupported
	}
	raw, err := tcp.SyscallConn()
	if err != nil {
		return err
	}
	controlErr := raw.Control(func(fd uintptr) { err = f(int(fd)) })
	return errors.Join(controlErr, err)
}

// tcpReceived returns a function that reports how many bytes and segments conn has received, or nil if TCP_INFO is unavailable. Linux has these
// counters since 4.6. If the round-trip time is short, tcpReceived also locks the receive buffer's size: see fixReceiveBuffer.
func tcpReceived(conn net.Conn) (received func() (bytes, segments uint64), fixBuffer func(fixed bool)) {
	var info *unix.TCPInfo
	read := func(fd int) (err error) {
		info, err = unix.GetsockoptTCPInfo(fd, unix.IPPROTO_TCP, unix.TCP_INFO)
		return err
	}
	if onSocket(conn, read) != nil {
		return nil, nil
	}
	if time.Duration(info.Rtt)*time.Microsecond < near {
		fixBuffer = fixReceiveBuffer(tcpConn(conn))
	}
	return func() (bytes, segments uint64) {
		if onSocket(conn, read) != nil {
			return 0, 0 // the next Read fails with the connection's own error
		}
		return info.Bytes_received, uint64(info.Data_segs_in)
	}, fixBuffer
}

// fixReceiveBuffer locks the size of conn's receive buffer. If the kernel could enlarge the buffer, the pauses between reads would grow with it. The
// returned function unlocks or relocks the size. If the kernel cannot unlock it (before Linux 5.14), fixReceiveBuffer does nothing and returns nil.
//
// While the connection is not being read, the size must be unlocked. An overflowing buffer drops segments and closes the window, although the server
// was allowed to send that much. The kernel then rejects all later segments, including the ACKs for our own data (tcp_input.c, tcp_sequence). No
// status update would get through, and Postgres would end the stream.
func fixReceiveBuffer(conn *net.TCPConn) func(fixed bool) {
	unlock := func(fd int) error { return unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_BUF_LOCK, 0) }
	if onSocket(conn, unlock) != nil {
		return nil
	}
	fix := func(fixed bool) { // ignores errors, which occur only on a closed connection
		if fixed {
			_ = conn.SetReadBuffer(ReceiveBuffer)
			return
		}
		// If the buffer has already overflowed, unlocking its size is not enough: since Linux 6.17, data arriving at a closed window does not grow
		// it. So enlarge the buffer to reopen the window. The kernel grants up to net.core.rmem_max, which is 4 MiB since that version.
		_ = conn.SetReadBuffer(2 * ReceiveBuffer)
		_ = onSocket(conn, unlock)
	}
	fix(true)
	return fix
}

// setUserTimeout sets TCP_USER_TIMEOUT: the kernel closes conn if sent data stays unacknowledged for limit, unless limit is 0. Otherwise, writes to a
// dead peer succeed until the send buffer is full. It does nothing if conn is not a TCP connection.
func setUserTimeout(conn net.Conn, limit time.Duration) {
	_ = onSocket(conn, func(fd int) error {
		return unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(limit.Milliseconds()))
	})
}
