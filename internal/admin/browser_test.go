//go:build browser

package admin

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/instance"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/testkit/chromium"
)

// probe leaves in the document what the test wants to know.
const probe = `
const faults = []
addEventListener('error', e => faults.push(e.message || 'not loaded: ' + (e.target.src || e.target.href)), true)
addEventListener('securitypolicyviolation', e => faults.push('forbidden: ' + e.violatedDirective))
setInterval(() => {
  const root = document.documentElement
  Object.assign(top.document.documentElement.dataset, {
    wide: root.scrollWidth - root.clientWidth, faults: faults.join('; '), inflight: document.querySelector('dd')?.textContent,
  })
}, 200)`

// phone shows the page as wide as on a phone: Chromium has no window that is so narrow.
const phone = `<!doctype html><style>body { margin: 0 } iframe { border: 0; width: 390px; height: 100vh }</style><iframe src="/"></iframe>`

// TestThePageInABrowser checks that long names fit, and that the script works within the page's policy.
func TestThePageInABrowser(t *testing.T) {
	long := strings.Repeat("long", 30)
	var inflight atomic.Int64 // grows each time that the page asks
	views := func() []view {
		s := monitor.Status{Database: "shop", State: monitor.Failed, Reason: long, Hint: "`" + long + "`", WALStatus: "reserved", Inflight: inflight.Add(1)}
		s.Local.Letters = &[]state.Letter{{Where: long, ID: long, Reason: long}}
		self := instance.Record{Process: instance.Process{Host: long, Admin: long}, Reload: instance.Reload{Error: long}}
		return []view{newView(s, instance.Roster{Postgres: long, Broker: long, Instances: instance.List{{Record: self, Self: true}}})}
	}
	mux := http.NewServeMux()
	mux.Handle("GET /page.css", http.FileServerFS(files))
	mux.Handle("GET /page.js", http.FileServerFS(files))
	mux.HandleFunc("GET /probe.js", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "text/javascript")
		fmt.Fprint(w, probe)
	})
	mux.HandleFunc("GET /phone", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, phone) })
	mux.HandleFunc("GET /{$}", func(w http.ResponseWriter, r *http.Request) {
		answer := httptest.NewRecorder()
		servePage(views, new(histories), prometheus.NewRegistry(), "0.1.0")(answer, r)
		policy := answer.Header().Get("Content-Security-Policy")
		w.Header().Set("Content-Security-Policy", strings.Replace(policy, "frame-ancestors 'none'", "frame-ancestors 'self'", 1))
		fmt.Fprint(w, strings.Replace(answer.Body.String(), `<link rel="icon"`, `<script src="probe.js"></script><link rel="icon"`, 1))
	})
	server := httptest.NewServer(mux)
	defer server.Close()

	for name, look := range map[string]struct{ path, size string }{"desk": {"/", "1200,1380"}, "phone": {"/phone", "500,1900"}} {
		t.Run(name, func(t *testing.T) {
			inflight.Store(0)
			document := chromium.Render(t, server.URL+look.path, "--virtual-time-budget=5000", "--window-size="+look.size)
			for _, want := range []string{`data-wide="0"`, `data-faults=""`} {
				if !strings.Contains(document, want) {
					t.Errorf("the page is wider than the window, or has faults: %s", regexp.MustCompile(`<html[^>]*>`).FindString(document))
				}
			}
			if !regexp.MustCompile(`data-inflight="[2-9]"`).MatchString(document) {
				t.Error("the page does not follow the bridge")
			}
		})
	}
}
