//go:build !linux

package coalesce

import "net"

// socket does nothing on this system, so each packet wakes the reader.
type socket struct{}

func socketOf(net.Conn) socket { return socket{} }

func (socket) setLowWater(int) {}

func (socket) hasInput() bool { return false }
