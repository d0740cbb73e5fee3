package coalesce

import (
	"net"
	"syscall"

	"golang.org/x/sys/unix"
)

// socket has the options of a TCP connection. For any other connection, its methods do nothing. They ignore errors, which occur only on a closed
// connection, whose next read fails too.
type socket struct{ raw syscall.RawConn }

func socketOf(conn net.Conn) socket {
	tcp, ok := conn.(*net.TCPConn)
	if !ok {
		return socket{}
	}
	raw, _ := tcp.SyscallConn()
	return socket{raw}
}

// setLowWater sets how many bytes wake a waiting reader. The kernel also wakes it if the receive window is nearly full (tcp_epollin_ready).
// A read that does not wait still gets fewer bytes.
func (s socket) setLowWater(bytes int) {
	if s.raw != nil {
		_ = s.raw.Control(func(fd uintptr) { _ = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_RCVLOWAT, bytes) })
	}
}

// hasInput reports whether the kernel has bytes that were not read.
func (s socket) hasInput() bool {
	unread := 0
	if s.raw != nil {
		_ = s.raw.Control(func(fd uintptr) { unread, _ = unix.IoctlGetInt(int(fd), unix.SIOCINQ) })
	}
	return unread > 0
}
