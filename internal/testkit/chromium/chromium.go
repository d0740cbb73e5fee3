// Package chromium opens pages in a headless Chromium. The variable CHROMIUM names another program than chromium.
package chromium

import (
	"cmp"
	"io"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"
)

const hint = "install Chromium (Debian: apt-get install chromium), or name it in the variable CHROMIUM"

// Render returns the document at url after its scripts have run. The flags are those of Chromium.
func Render(t *testing.T, url string, flags ...string) string {
	t.Helper()
	cmd := command(t, append(flags, "--dump-dom", url))
	var stderr strings.Builder
	cmd.Stderr = &stderr
	document, err := cmd.Output()
	if err != nil {
		t.Fatalf("%v: %s\n%s", err, hint, &stderr)
	}
	return string(document)
}

// Open keeps the page at url open until the test ends.
func Open(t *testing.T, url string, flags ...string) {
	t.Helper()
	cmd := command(t, append(flags, url))
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	cmd.Stderr, cmd.WaitDelay = io.Discard, 10*time.Second // Wait then also waits for its children, which write to the directory
	if err := cmd.Start(); err != nil {
		t.Fatalf("%v: %s", err, hint)
	}
	t.Cleanup(func() { _ = cmd.Wait() })
}

func command(t *testing.T, args []string) *exec.Cmd {
	common := []string{
		"--headless", "--disable-gpu", "--hide-scrollbars", "--no-first-run", "--disable-background-networking", "--disable-component-update",
		"--user-data-dir=" + t.TempDir(),
	}
	if os.Geteuid() == 0 {
		common = append(common, "--no-sandbox") // it does not start as root otherwise
	}
	program := cmp.Or(os.Getenv("CHROMIUM"), "chromium")
	return exec.CommandContext(t.Context(), program, append(common, args...)...)
}
