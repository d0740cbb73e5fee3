package admin_test

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/walferry/walferry/internal/admin"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/instance"
)

func alone(string) instance.Roster { return instance.Roster{} }

func ask(bridges []monitor.Status, method, path string) *httptest.ResponseRecorder {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	answer := httptest.NewRecorder()
	statuses := func() []monitor.Status { return bridges }
	admin.Handler(ctx, statuses, alone, prometheus.NewRegistry(), "").ServeHTTP(answer, httptest.NewRequest(method, path, http.NoBody))
	return answer
}

func TestSeveralBridges(t *testing.T) {
	fine := monitor.Status{Database: "shop", State: monitor.Streaming, Role: "leader", Ready: true}
	broken := monitor.Status{Database: "broken", State: monitor.Failed, Role: "none", Reason: "failed: one\n  reason"}
	if answer := ask([]monitor.Status{fine, fine}, http.MethodGet, "/readyz"); answer.Code != 200 || answer.Body.String() != "shop ready role=leader\nshop ready role=leader\n" {
		t.Errorf("/readyz of bridges that are ready answers %d: %s", answer.Code, answer.Body)
	}
	both := []monitor.Status{fine, broken}
	if answer := ask(both, http.MethodGet, "/readyz"); answer.Code != 503 || answer.Body.String() != "shop ready role=leader\nbroken not ready: failed: one reason\n" {
		t.Errorf("/readyz answers %d: %s", answer.Code, answer.Body)
	}
	if answer := ask(both, http.MethodGet, "/healthz"); answer.Code != 200 || answer.Body.String() != "ok\n" {
		t.Errorf("/healthz answers %d: %s, want 200: the process is alive", answer.Code, answer.Body)
	}
	answer := ask(both, http.MethodGet, "/status")
	first, second := strings.Index(answer.Body.String(), `"shop"`), strings.Index(answer.Body.String(), `"broken"`)
	if answer.Code != 200 || answer.Header().Get("Content-Type") != "application/json" || first < 0 || second < first {
		t.Errorf("/status answers %d: %s", answer.Code, answer.Body)
	}
}

func TestTheAdminAPIOnlyAnswersGET(t *testing.T) {
	for _, path := range []string{"/metrics", "/healthz", "/readyz", "/status", "/instances", "/", "/page.css", "/page.js"} {
		if code := ask(nil, http.MethodGet, path).Code; code != 200 {
			t.Errorf("GET %s answers %d", path, code)
		}
		for _, method := range []string{http.MethodPost, http.MethodPut, http.MethodPatch, http.MethodDelete, http.MethodOptions} {
			if code := ask(nil, method, path).Code; code != http.StatusMethodNotAllowed {
				t.Errorf("%s %s answers %d, want %d", method, path, code, http.StatusMethodNotAllowed)
			}
		}
	}
	for _, path := range []string{"/page.html", "/debug/pprof/", "/status/shop"} {
		if code := ask(nil, http.MethodGet, path).Code; code != http.StatusNotFound {
			t.Errorf("GET %s answers %d, want %d", path, code, http.StatusNotFound)
		}
	}
}
