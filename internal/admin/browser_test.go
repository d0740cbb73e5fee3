//go:build browser

package admin

import (
	"cmp"
	"flag"
	"fmt"
	"math"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/walferry/walferry/bridge"
	"github.com/walferry/walferry/internal/guard"
)

var (
	chromium = flag.String("chromium", "chromium", "the browser")
	images   = flag.String("images", "", "the directory for the screenshots of the documentation")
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

// anHour returns a healthy database with an hour of a working day, and one that is halted. It is always the same hour, so that the images
// change only with the page.
func anHour(now time.Time) ([]bridge.Status, *histories) {
	began, halted := now.Add(-70*time.Minute), now.Add(-12*time.Minute)
	shop := bridge.Status{
		Database: "shop", State: bridge.Streaming, Role: "leader", Ready: true,
		WALStatus: "reserved", RestartLag: 18 << 20, LastEvent: now.Add(-time.Second), Undelivered: &bridge.Undelivered{},
	}
	billing := bridge.Status{
		Database: "billing", State: bridge.Streaming, Role: "leader", Ready: true, Behind: 0.1,
		WALStatus: "reserved", RestartLag: 12 << 20, Undelivered: &bridge.Undelivered{},
	}
	all := new(histories)
	past, backlog := []*history{all.of("shop"), all.of("billing")}, int64(0)
	for i := range past {
		past[i].add(bridge.Status{State: bridge.Starting}, began)
	}
	for at := began.Add(time.Second); !at.After(now); at = at.Add(time.Second) {
		t := at.Sub(began).Minutes()
		written := int64(900 + 500*math.Sin(t/9) + 120*math.Sin(t*2.3))
		if outage := t - 40; outage > 0 && outage < 4 {
			shop.Behind, shop.Ready = 60*outage, outage < 0.5
			shop.Reason = "Kafka does not acknowledge: broker kafka-2:9092: connection refused"
			backlog += written
		} else {
			shop.Behind, shop.Ready, shop.Reason = 0.2, true, ""
			shop.Events += written + backlog
			backlog = 0
		}
		shop.RestartLag = 18<<20 + backlog<<10
		shop.Room = room(shop.RestartLag)
		past[0].add(shop, at)
		if at.Before(halted) {
			billing.Events += int64(60 + 30*math.Cos(t/7))
			billing.LastEvent = at
		} else {
			billing.State, billing.Role, billing.Ready, billing.Behind, billing.DeadLetters = bridge.Failed, "none", false, 0, 2
			billing.Reason = `failed: event 7720430598066908237/1/0/7C2B5E40/1 cannot be published: "outbox.event.customer order" is no legal topic name`
			billing.Hint = "`walferry dlq add --database billing 7720430598066908237/1/0/7C2B5E40/1` makes the event with id \"4711\" a dead letter; " +
				"until then nothing after it is published"
			billing.RestartLag, billing.ConfirmedLag = billing.RestartLag+290<<10, billing.ConfirmedLag+290<<10
		}
		billing.Room = room(billing.RestartLag)
		past[1].add(billing, at)
	}
	return []bridge.Status{shop, billing}, all
}

func room(kept int64) *guard.Room {
	const limit = 512 << 20
	return &guard.Room{Limit: limit, Left: limit - kept, Used: float64(kept) / limit}
}

// With -images, TestThePageInABrowser writes the screenshots of the documentation.
func TestThePageInABrowser(t *testing.T) {
	now := time.Date(2026, 3, 4, 14, 7, 30, 0, time.UTC)
	bridges, past := anHour(now)
	var inflight atomic.Int64 // grows each time that the page asks
	statuses := func() []bridge.Status {
		bridges[0].Inflight = inflight.Add(1)
		return slices.Clone(bridges)
	}
	registry := prometheus.NewRegistry()
	published := prometheus.NewCounterVec(prometheus.CounterOpts{Name: "walferry_events_published_total"}, []string{"database", "topic"})
	registry.MustRegister(published)
	published.WithLabelValues("shop", "outbox.event.order").Add(float64(bridges[0].Events * 4 / 5))
	published.WithLabelValues("shop", "outbox.event.customer").Add(float64(bridges[0].Events / 5))
	published.WithLabelValues("billing", "outbox.event.invoice").Add(float64(bridges[1].Events))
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
		servePage(statuses, past, registry, "0.1.0", func() time.Time { return now })(answer, r)
		policy := answer.Header().Get("Content-Security-Policy")
		w.Header().Set("Content-Security-Policy", strings.Replace(policy, "frame-ancestors 'none'", "frame-ancestors 'self'", 1))
		fmt.Fprint(w, strings.Replace(answer.Body.String(), `<link rel="icon"`, `<script src="probe.js"></script><link rel="icon"`, 1))
	})
	server := httptest.NewServer(mux)
	defer server.Close()

	dir := cmp.Or(*images, t.TempDir())
	for _, look := range []struct{ image, path, size, flag string }{
		{filepath.Join(dir, "status.png"), "/", "1200,1380", "--blink-settings=preferredColorScheme=1"},
		{filepath.Join(dir, "status-dark.png"), "/", "1200,1380", "--blink-settings=preferredColorScheme=0"},
		{filepath.Join(t.TempDir(), "phone.png"), "/phone", "500,1900", "--blink-settings=preferredColorScheme=1"},
	} {
		t.Run(filepath.Base(look.image), func(t *testing.T) {
			image, err := filepath.Abs(look.image)
			if err != nil {
				t.Fatal(err)
			}
			flags := []string{
				"--headless", "--disable-gpu", "--hide-scrollbars", "--no-first-run", "--disable-background-networking", "--disable-component-update",
				"--virtual-time-budget=5000", "--window-size=" + look.size, "--user-data-dir=" + t.TempDir(), look.flag,
			}
			if os.Geteuid() == 0 {
				flags = append(flags, "--no-sandbox") // it does not start as root otherwise
			}
			inflight.Store(0)
			document := browse(t, append(flags, "--dump-dom", server.URL+look.path))
			for _, want := range []string{`data-wide="0"`, `data-faults=""`} {
				if !strings.Contains(document, want) {
					t.Errorf("the page is wider than the window, or has faults: %s", regexp.MustCompile(`<html[^>]*>`).FindString(document))
				}
			}
			if !regexp.MustCompile(`data-inflight="[2-9]"`).MatchString(document) {
				t.Error("the page does not follow the bridge")
			}
			inflight.Store(0)
			browse(t, append(flags, "--screenshot="+image, server.URL+look.path))
		})
	}
}

func browse(t *testing.T, args []string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), *chromium, args...)
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%v: install Chromium (Debian: apt-get install chromium), or name it with -chromium\n%s", err, stderr.String())
	}
	return string(out)
}
