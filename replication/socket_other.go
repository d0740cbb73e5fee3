//go:build !linux

package replication

import (
	"net"
	"time"
)

// tcpReceived returns nil, because TCP segment counters are only supported on Linux.
func tcpReceived(net.Conn) (received func() (bytes, segments uint64), fixBuffer func(fixed bool)) {
	return nil, nil
}

// setUserTimeout does nothing, because TCP_USER_TIMEOUT is specific to Linux.
func setUserTimeout(net.Conn, time.Duration) {}
