// Package memory reads how much memory another process has used, and how much it has read. It needs Linux.
package memory

import (
	"fmt"
	"os"
	"strings"
)

// HighWater returns VmHWM of a process in bytes, or 0 when it has ended.
func HighWater(pid int) int64 { return statusBytes(pid, "VmHWM") }

// DataHighWater is HighWater without the pages of the binary.
// How many of those are mapped depends on the kernel's page cache.
func DataHighWater(pid int) int64 { return HighWater(pid) - statusBytes(pid, "RssFile") }

// BytesRead returns the bytes of all read calls of a process so far, or 0 when it has ended.
func BytesRead(pid int) int64 { return field(pid, "io", "rchar") }

func statusBytes(pid int, name string) int64 { return field(pid, "status", name) << 10 }

// field returns a number from a file of the process in /proc.
func field(pid int, file, name string) (value int64) {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/%s", pid, file))
	if err != nil {
		return 0
	}
	for line := range strings.Lines(string(text)) {
		if n, _ := fmt.Sscanf(line, name+": %d", &value); n == 1 {
			return value
		}
	}
	return 0
}
