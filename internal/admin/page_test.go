package admin_test

import (
	"html"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/walferry/walferry/internal/admin"
	"github.com/walferry/walferry/internal/audit"
	"github.com/walferry/walferry/internal/health/monitor"
)

// told is a bridge that says what the test tells it.
type told struct {
	mu     sync.Mutex
	status monitor.Status
}

func (b *told) statuses() []monitor.Status {
	b.mu.Lock()
	defer b.mu.Unlock()
	return []monitor.Status{b.status}
}

func (b *told) tell(change func(*monitor.Status)) {
	b.mu.Lock()
	defer b.mu.Unlock()
	change(&b.status)
}

// read returns the page as a browser would be sent it, without its entities.
func read(t *testing.T, h http.Handler) string {
	t.Helper()
	answer := httptest.NewRecorder()
	h.ServeHTTP(answer, httptest.NewRequest(http.MethodGet, "/", http.NoBody))
	if answer.Code != http.StatusOK || !strings.Contains(answer.Header().Get("Content-Security-Policy"), "default-src 'self'") {
		t.Fatalf("%d %v: %s", answer.Code, answer.Header(), answer.Body)
	}
	return html.UnescapeString(answer.Body.String())
}

func mustShow(t *testing.T, page string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(page, part) {
			t.Errorf("the page does not show %q:\n%s", part, page)
		}
	}
}

// An hour of a bridge that publishes 100 events a second, is behind for a while, and halts in the end.
func TestThePageShowsTheLastHour(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := &told{status: monitor.Status{Database: "shop", State: monitor.Starting, Reason: "starting"}}
		h := admin.Handler(t.Context(), b.statuses, alone, prometheus.NewRegistry(), "1.2.3")
		sleep(time.Second / 2) // from here on, the status changes between two samples
		mustShow(t, read(t, h), "1.2.3", "Starting", "none yet")

		b.tell(func(s *monitor.Status) { s.State, s.Role, s.Ready, s.Reason = monitor.Streaming, "leader", true, "" })
		for second := range 2 * 3600 {
			sleep(time.Second)
			b.tell(func(s *monitor.Status) {
				s.Events += 100
				s.Behind = 0
				if second/60 == 90 {
					s.Behind = 42
				}
			})
		}
		running := read(t, h)
		mustShow(t, running, "Flowing: caught up", "<b>100</b>", "UTC: 100 events/s", "in the last 60 min, peak 42", "UTC: 42 s behind")
		if bars := strings.Count(running, "events/s</title>"); bars != 60 {
			t.Errorf("%d bars of events, want 60", bars)
		}

		b.tell(func(s *monitor.Status) { s.Behind, s.Inflight, s.LastProgress = 75, 1234, time.Now() })
		mustShow(t, read(t, h), "Flowing: 75 s behind", "1,234")
		b.tell(func(s *monitor.Status) {
			s.State, s.Role, s.Ready, s.Reason, s.Hint = monitor.Failed, "none", false, "failed: an event of <b>x</b>", "see `walferry dlq show`"
		})
		sleep(time.Second)
		mustShow(t, read(t, h), "(1) walferry", "Halted until somebody acts", ">an event of <b>x</b>", "What to do: see <code>walferry dlq show</code>",
			"keeps the WAL", `class="trouble"`, "<td>Starting</td>", "<td>Flowing</td>", "<td>Halted until somebody acts</td>")
	})
}

func TestChartsCoverTheTimeThatHasData(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := &told{status: monitor.Status{Database: "shop", WALStatus: "reserved", RestartLag: 3 << 20, Retention: &monitor.RetentionStatus{WAL: 40 << 20}}}
		h := admin.Handler(t.Context(), b.statuses, alone, prometheus.NewRegistry(), "")
		sleep(19 * time.Second)
		mustShow(t, read(t, h), "20 s ago", `viewBox="0 0 200 100"`, "40 MiB kept")
		sleep(220 * time.Second)
		mustShow(t, read(t, h), "4 min ago", `viewBox="0 0 480 100"`)
	})
}

func TestThePageEscapesWhatOthersWrote(t *testing.T) {
	b := monitor.Status{Database: "shop", State: monitor.Waiting, Reason: "<script>alert(1)</script>"}
	if body := ask([]monitor.Status{b}, http.MethodGet, "/").Body.String(); strings.Contains(body, "<script>alert") {
		t.Error(body)
	}
}

// sleep lets fake time pass.
func sleep(d time.Duration) {
	<-time.After(d)
	synctest.Wait()
}

func TestBackquotesInAReasonAreText(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := &told{status: monitor.Status{Database: "shop", State: monitor.Failed, Reason: "an `earlier` reason"}}
		h := admin.Handler(t.Context(), b.statuses, alone, prometheus.NewRegistry(), "")
		sleep(3 * time.Second / 2)
		b.tell(func(s *monitor.Status) {
			s.State = monitor.Waiting
			s.Reason = "topic a`b`c is refused"
			s.CatchUp = &monitor.CatchUp{Refused: "role `r` lacks a right"}
			s.Audit = &audit.Report{Obstacles: []audit.Obstacle{{Reason: "column `at` has no index"}}}
		})
		sleep(time.Second)
		mustShow(t, read(t, h), "an `earlier` reason", "topic a`b`c", "role `r`", "column `at`")
	})
}

func TestAHintKeepsTheBackquotesOfAName(t *testing.T) {
	for hint, want := range map[string]string{
		"`walferry replay --topic 'a`b`'\\''c'`":   "<code>walferry replay --topic 'a`b`'\\''c'</code>",
		"`GRANT SELECT ON \"a`b\" TO r`":           "<code>GRANT SELECT ON \"a`b\" TO r</code>",
		"create \"a`b`\", and run `walferry init`": "create \"a`b`\", and run <code>walferry init</code>",
		"the slot's `retain`, or the role's `dsn`": "the slot's <code>retain</code>, or the role's <code>dsn</code>",
		"create a`b": "create a`b",
	} {
		b := &told{status: monitor.Status{Database: "shop", State: monitor.Failed, Hint: hint}}
		mustShow(t, read(t, admin.Handler(t.Context(), b.statuses, alone, prometheus.NewRegistry(), "")), want)
	}
}
