//go:build helm

package helm_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/repo"
	"github.com/walferry/walferry/internal/testkit/site"
)

func TestSystemdAcceptsTheUnit(t *testing.T) {
	unit := filepath.Join(t.TempDir(), "walferry.service")
	text := strings.ReplaceAll(read(t, repo.Path("deploy/systemd/walferry.service")), "/usr/local/bin/walferry", site.Binary(t)) // the program must exist
	if err := os.WriteFile(unit, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
	const hint = "systemd-analyze 250 or newer is needed: apt-get install systemd"
	// It only prints a key or a value that it does not know.
	output, err := exec.CommandContext(t.Context(), "systemd-analyze", "verify", unit).CombinedOutput()
	if err != nil || strings.Contains(string(output), "walferry") {
		t.Errorf("got %v: %s (%s)", err, output, hint)
	}
	if output, err := exec.CommandContext(t.Context(), "systemd-analyze", "security", "--offline=true", "--threshold=20", unit).CombinedOutput(); err != nil {
		t.Errorf("got %v, want an exposure of at most 2.0 of 10: %s (%s)", err, output, hint)
	}
}
