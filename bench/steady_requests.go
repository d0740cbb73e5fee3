package main

import (
	"errors"
	"fmt"
	"os"
	"strconv"

	"golang.org/x/sys/unix"
)

// segmentsSent returns how many TCP segments with data a child process has sent on its open connections to a port. On the loopback interface,
// that is the number of its requests, if they have less than 64 KiB. A proxy could count them too, but it would change the latency.
func segmentsSent(pid, port int) (segments int64, err error) {
	process, err := unix.PidfdOpen(pid, 0)
	if err != nil {
		return 0, fmt.Errorf("open process %d: %w", pid, err)
	}
	defer unix.Close(process) //nolint:errcheck // nothing was written
	files, err := os.ReadDir(fmt.Sprintf("/proc/%d/fd", pid))
	if err != nil {
		return 0, err
	}
	for _, file := range files {
		number, err := strconv.Atoi(file.Name())
		if err != nil {
			return 0, err
		}
		fd, err := unix.PidfdGetfd(process, number, 0)
		if errors.Is(err, unix.EBADF) { // it was closed a moment ago
			continue
		}
		if err != nil {
			return 0, fmt.Errorf("copy file %d of process %d: %w", number, pid, err)
		}
		if peerPort(fd) == port {
			if info, err := unix.GetsockoptTCPInfo(fd, unix.IPPROTO_TCP, unix.TCP_INFO); err == nil {
				segments += int64(info.Data_segs_out)
			}
		}
		_ = unix.Close(fd) // only a copy
	}
	return segments, nil
}

// peerPort returns the port that fd is connected to, or 0 if it is no such socket.
func peerPort(fd int) int {
	peer, _ := unix.Getpeername(fd)
	switch peer := peer.(type) {
	case *unix.SockaddrInet4:
		return peer.Port
	case *unix.SockaddrInet6:
		return peer.Port
	}
	return 0
}
