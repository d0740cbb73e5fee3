package daemon

import (
	"maps"
	"net"
	"net/http"
	"slices"
	"sync"
	"time"
)

// scrapeGap is the longest time between two scrapes that the process waits for: Prometheus' default interval, and some slack.
const scrapeGap = 65 * time.Second

// scrapes notes when each Prometheus has last asked for the metrics, so that the process can let them see why it ends.
type scrapes struct {
	mu   sync.Mutex
	last map[string]time.Time // by host
}

// noted wraps the handler of the admin server.
func (s *scrapes) noted(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		began := time.Now()
		next.ServeHTTP(w, r)
		if r.URL.Path != "/metrics" || r.Header.Get("X-Prometheus-Scrape-Timeout-Seconds") == "" { // a person with curl does not come back
			return
		}
		host, _, _ := net.SplitHostPort(r.RemoteAddr)
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.last == nil {
			s.last = map[string]time.Time{}
		}
		maps.DeleteFunc(s.last, func(_ string, at time.Time) bool { return began.Sub(at) > scrapeGap })
		s.last[host] = began
	})
}

// expected reports whether a Prometheus that has not asked since the given time is still to come.
func (s *scrapes) expected(since time.Time) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.ContainsFunc(slices.Collect(maps.Values(s.last)), func(at time.Time) bool { return at.Before(since) && time.Since(at) < scrapeGap })
}
