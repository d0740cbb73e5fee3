package servers

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"syscall"
	"time"
)

func setParentDeathSignal(attr *syscall.SysProcAttr, signal syscall.Signal) { attr.Pdeathsig = signal }

// childrenOf waits until the process is stopped, so that it starts no more children, and returns those it has.
func childrenOf(parent int) ([]int, error) {
	ctx, cancel := shutdownContext()
	defer cancel()
	err := until(ctx, func() error {
		if state, _, ok := stat(parent); ok && state != 'T' && state != 'Z' {
			return fmt.Errorf("process %d does not stop, state %c", parent, state)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	dirs, err := filepath.Glob("/proc/[0-9]*")
	if err != nil {
		return nil, err
	}
	var children []int
	for _, dir := range dirs {
		pid, err := strconv.Atoi(filepath.Base(dir))
		if err != nil {
			return nil, err
		}
		if _, ppid, ok := stat(pid); ok && ppid == parent {
			children = append(children, pid)
		}
	}
	return children, nil
}

// alive tells whether the process runs. A zombie does not: it waits for a parent that may never look.
func alive(pid int) bool {
	state, _, ok := stat(pid)
	return ok && state != 'Z' && state != 'X'
}

// Work returns a number that rises while a process or its children compute: their CPU time in tenths of a second. Unlike the time on the clock, it
// does not depend on how busy the machine is.
func Work(pid int) (tenths int) { return int(CPUTime(pid) / (time.Second / 10)) }

// CPUTime returns how long a process and its children have computed.
func CPUTime(pid int) time.Duration {
	const parent, firstTime = 1, 11
	const tick = 10 * time.Millisecond
	dirs, _ := filepath.Glob("/proc/[0-9]*") // the pattern is valid
	id, ticks := strconv.Itoa(pid), 0
	for _, dir := range dirs {
		fields := statFields(dir)
		if len(fields) < firstTime+4 || filepath.Base(dir) != id && string(fields[parent]) != id {
			continue
		}
		for _, field := range fields[firstTime : firstTime+4] { // in user and in kernel mode, its own and that of children that have ended
			n, _ := strconv.Atoi(string(field))
			ticks += n
		}
	}
	return time.Duration(ticks) * tick
}

// stat returns the state letter of the process and its parent's pid. It is not ok when there is no such process.
func stat(pid int) (state byte, ppid int, ok bool) {
	fields := statFields(filepath.Join("/proc", strconv.Itoa(pid)))
	if len(fields) < 2 {
		return 0, 0, false
	}
	ppid, err := strconv.Atoi(string(fields[1]))
	return fields[0][0], ppid, err == nil
}

// statFields returns the fields of the file stat in a process' directory, from the state on. There are none if there is no such process.
func statFields(dir string) [][]byte {
	line, err := os.ReadFile(filepath.Join(dir, "stat"))
	if err != nil {
		return nil
	}
	// "pid (name) state ppid ...", where the name can contain spaces and parentheses.
	return bytes.Fields(line[bytes.LastIndexByte(line, ')')+1:])
}
