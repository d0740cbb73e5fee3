// Package memory reads how much memory another process has used. It needs Linux.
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

func statusBytes(pid int, field string) int64 {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	if err != nil {
		return 0
	}
	for line := range strings.Lines(string(status)) {
		var kib int64
		if n, _ := fmt.Sscanf(line, field+": %d kB", &kib); n == 1 {
			return kib << 10
		}
	}
	return 0
}
