package site

import (
	"fmt"
	"maps"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
)

// Release builds the binary of a commit, and returns its path. It needs the Git history.
func Release(t *testing.T, commit string) string {
	t.Helper()
	dir := t.TempDir()
	const script = `git -C "$(git rev-parse --show-toplevel)" archive "$1" | tar -x -C "$2"
		CGO_ENABLED=0 go build -C "$2" -buildvcs=false -trimpath -o walferry ./cmd/walferry`
	if output, err := exec.CommandContext(t.Context(), "sh", "-ec", script, "sh", commit, dir).CombinedOutput(); err != nil {
		t.Fatalf("build %s, which needs a clone with its history (git fetch --unshallow): %v\n%s", commit, err, output)
	}
	return filepath.Join(dir, "walferry")
}

// Samples are the measurements of a benchmark, by their names.
type Samples map[string][]float64

// Add adds a measurement.
func (s Samples) Add(name string, value float64) { s[name] = append(s[name], value) }

// Log prints the median and the range for each name.
func (s Samples) Log(t *testing.T) {
	t.Helper()
	for _, name := range slices.Sorted(maps.Keys(s)) {
		values := slices.Sorted(slices.Values(s[name]))
		line := fmt.Sprintf("%s: %.2f", name, values[len(values)/2])
		if len(values) > 1 {
			line += fmt.Sprintf(" (%.2f–%.2f)", values[0], values[len(values)-1])
		}
		t.Log(line)
	}
}
