//go:build browser

package main

import (
	"flag"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"syscall"
	"testing"
	"time"
)

var chromium = flag.String("chromium", "chromium", "the browser")

// A reader opens a page from the navigation, sees its pictures, and finds another page by searching.
func TestTheSiteInABrowser(t *testing.T) {
	const built = "../../dist/docs/site"
	if _, err := os.Stat(built); err != nil {
		t.Fatalf("%v: run `make docs`", err)
	}
	steps := []string{"page How it works", "pictures 2", "page High availability", "foreign resources 0"}
	seen, mux := make(chan string, len(steps)), http.NewServeMux()
	mux.Handle("/", http.FileServer(http.Dir(built)))
	mux.Handle("/visit.html", http.FileServer(http.Dir("testdata")))
	mux.HandleFunc("POST /seen", func(_ http.ResponseWriter, r *http.Request) {
		text, _ := io.ReadAll(r.Body)
		seen <- string(text)
	})
	server := httptest.NewServer(mux)
	t.Cleanup(server.Close)

	browse(t, server.URL+"/visit.html")
	for _, want := range steps {
		select {
		case got := <-seen:
			if got != want {
				t.Errorf("got %q, want %q", got, want)
			}
		case <-time.After(2 * time.Minute):
			t.Fatalf("got nothing, want %q", want)
		}
	}
}

// browse keeps a page open in Chromium until the test ends.
func browse(t *testing.T, url string) {
	cmd := exec.Command(*chromium, "--headless", "--disable-gpu", "--no-first-run", "--disable-background-networking", "--disable-component-update",
		"--window-size=1500,1000", "--user-data-dir="+t.TempDir(), url)
	if os.Geteuid() == 0 {
		cmd.Args = append(cmd.Args, "--no-sandbox") // it does not start as root otherwise
	}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Stderr, cmd.WaitDelay = io.Discard, 10*time.Second // Wait then also waits for its children, which write to the directory
	if err := cmd.Start(); err != nil {
		t.Fatalf("%v: install Chromium, or name it with -chromium", err)
	}
	t.Cleanup(func() {
		_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL)
		_ = cmd.Wait()
	})
}
