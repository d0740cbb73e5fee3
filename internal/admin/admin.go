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

	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/instance"
)

// Handler serves /metrics, /healthz, /readyz, /status, /instances, and an HTML status page at /, all read-only. statuses returns the current status of
// each bridge, and roster the instances of a database. Until ctx is done, they are sampled every second for the page's charts.
func Handler(ctx context.Context, statuses func() []monitor.Status, roster func(string) instance.Roster,
	metrics prometheus.Gatherer, version string,
) http.Handler {
	past := new(histories)
	views := func() (all []view) {
		for _, s := range statuses() {
			all = append(all, newView(s, roster(s.Database)))
		}
		addReplays(all, time.Now())
		return all
	}
	go watch(ctx, views, past)
	mux := http.NewServeMux()
	mux.HandleFunc("GET /{$}", servePage(views, past, metrics, version))
	mux.Handle("GET /page.css", http.FileServerFS(files))
	mux.Handle("GET /page.js", http.FileServerFS(files))
	mux.Handle("GET /metrics", promhttp.HandlerFor(metrics, promhttp.HandlerOpts{}))
	mux.HandleFunc("GET /healthz", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintln(w, "ok") })
	mux.HandleFunc("GET /readyz", func(w http.ResponseWriter, _ *http.Request) { ready(w, statuses()) })
	mux.HandleFunc("GET /status", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(statuses()) // an error means that the client has disconnected
	})
	mux.HandleFunc("GET /instances", func(w http.ResponseWriter, _ *http.Request) {
		all := map[string]instance.Roster{}
		for _, s := range statuses() {
			all[s.Database] = roster(s.Database)
		}
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(all) // an error means that the client has disconnected
	})
	return mux
}

// ready responds with 200 if every bridge is ready, and otherwise with 503. The body has one line per bridge.
func ready(w http.ResponseWriter, statuses []monitor.Status) {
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
