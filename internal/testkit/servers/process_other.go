//go:build !linux

package servers

import (
	"errors"
	"syscall"
	"time"
)

// The servers that test/servers/fetch.sh fetches run on Linux only. Elsewhere tests use running servers, and the demo
// fetches a Postgres of its own and watches over it.

func setParentDeathSignal(*syscall.SysProcAttr, syscall.Signal) {}

func childrenOf(int) ([]int, error) { return nil, errors.ErrUnsupported }

func alive(int) bool { return false }

// Work returns 0: only Linux tells the CPU time of another process.
func Work(int) int { return 0 }

// CPUTime returns 0, like Work.
func CPUTime(int) time.Duration { return 0 }
