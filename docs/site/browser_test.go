//go:build browser

package main

import (
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/testkit/chromium"
)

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

	chromium.Open(t, server.URL+"/visit.html", "--window-size=1500,1000")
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
