package ops

import "fmt"

// SnapshotLimits parses xmin and xmax from a pg_snapshot string. Transactions below xmin had ended; those at or above xmax had not.
func SnapshotLimits(text string) (xmin, xmax uint64, ok bool) {
	_, err := fmt.Sscanf(text, "%d:%d:", &xmin, &xmax)
	return xmin, xmax, err == nil && 0 < xmin && xmin <= xmax
}
