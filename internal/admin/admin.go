// Package admin serves the HTTP endpoints of a running process: Prometheus metrics, health probes and a status page.
package admin

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/walferry/walferry/bridge"
)

// Handler serves /metrics, /healthz, /readyz, /status, and an HTML status page at /, all read-only. statuses returns the current status of each
// bridge. Until ctx is done, it is sampled every second for the page's charts of the last hour.
func Handler(ctx context.Context, statuses func() []bridge.Status, metrics prometheus.Gatherer, version string) http.Handler {
	past := new(histories)
	go watch(ctx, statuses, past)
	mux := http.NewServeMux()
	mux.HandleFunc("GET /{$}", servePage(statuses, past, metrics, version, time.Now))
	mux.Handle("GET /page.css", http.FileServerFS(files))
	mux.Handle("GET /page.js", http.FileServerFS(files))
	mux.Handle("GET /metrics", promhttp.HandlerFor(metrics, promhttp.HandlerOpts{}))
	mux.HandleFunc("GET /healthz", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintln(w, "ok") })
	mux.HandleFunc("GET /readyz", func(w http.ResponseWriter, _ *http.Request) { ready(w, statuses()) })
	mux.HandleFunc("GET /status", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(statuses()) // an error means that the client has disconnected
	})
	return mux
}

// ready responds with 200 if every bridge is ready, and otherwise with 503. The body has one line per bridge.
func ready(w http.ResponseWriter, statuses []bridge.Status) {
	code, body := http.StatusOK, ""
	for _, s := range statuses {
		if s.Ready {
			body += fmt.Sprintf("%s ready role=%s\n", s.Database, s.Role)
			continue
		}
		code = http.StatusServiceUnavailable
		body += fmt.Sprintf("%s not ready: %s\n", s.Database, strings.Join(strings.Fields(s.Reason), " "))
	}
	w.WriteHeader(code)
	fmt.Fprint(w, body)
}
