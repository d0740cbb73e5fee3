//go:build browser

package oncall

import (
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/site"
)

var (
	chromium    = flag.String("chromium", "chromium", "the browser")
	screenshots = flag.String("screenshots", "", "a directory for an image of each page")
)

// browse opens the page of p in Chromium, and lets its script refresh it. It must show all parts, and nothing green.
func browse(t *testing.T, p *site.Process, name string, parts ...string) {
	t.Helper()
	args := []string{
		"--headless", "--disable-gpu", "--hide-scrollbars", "--no-first-run", "--disable-background-networking", "--disable-component-update",
		"--virtual-time-budget=3000", "--window-size=1200,950", "--user-data-dir=" + t.TempDir(), "--dump-dom",
	}
	if os.Geteuid() == 0 {
		args = append(args, "--no-sandbox") // it does not start as root otherwise
	}
	if *screenshots != "" {
		args = append(args, "--screenshot="+filepath.Join(*screenshots, name+".png"))
	}
	document, err := exec.CommandContext(t.Context(), *chromium, append(args, "http://"+p.Admin+"/")...).Output()
	if err != nil {
		t.Fatalf("%v: install Chromium (Debian: apt-get install chromium), or name it with -chromium", err)
	}
	for _, part := range append(parts, `class="bad"`, "<title>(1) walferry</title>", `role="alert" hidden`) {
		if !strings.Contains(string(document), part) {
			t.Errorf("%s: the page does not show %q:\n%s", name, part, document)
		}
	}
	for _, part := range []string{`class="good"`, secret, "<form", "<button"} {
		if strings.Contains(string(document), part) {
			t.Errorf("%s: the page has %q", name, part)
		}
	}
}

func TestAFrozenWalsenderInABrowser(t *testing.T) {
	t.Parallel()
	s := newScene(t, options{})
	leader, standby := s.lead(), s.Run()
	standby.AwaitState("standby")
	pid := s.walsender()
	s.freeze(pid)
	s.write("order")
	awaitText(t, leader, "/status", `"side":"old_walsender"`, `"state":"standby"`)
	cure := fmt.Sprintf("<code>SELECT pg_terminate_backend(%d)</code>", pid)
	browse(t, leader, "own-walsender", "Stalled: nobody publishes", "own last session", cure)
	browse(t, standby, "standby", "Stalled: nobody publishes", "another process holds the slot", cure)
}

func TestAFillingSlotInABrowser(t *testing.T) {
	t.Parallel()
	s := newScene(t, options{})
	p := s.lead()
	_, pid := s.begin()
	s.fill(57)
	awaitText(t, p, "/status", `"held_back_by"`, `"left_seconds"`)
	browse(t, p, "filling", "The slot is close to its limit", "89 % of the limit of 64 MiB", "at this rate", `<line class="limit"`, "57 MiB kept",
		"<code>SELECT pg_terminate_backend("+pid+")</code>", "<td>"+s.Name+".order</td><td>1</td>", "0 open")
}
