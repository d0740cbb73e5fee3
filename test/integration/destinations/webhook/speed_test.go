package webhook

import (
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/testkit/receiver"
	"github.com/walferry/walferry/internal/testkit/site"
)

// takes makes the receiver need some time for each request. It handles a request even after the client has left.
func (h hook) takes(each time.Duration, workers int) {
	busy := make(chan struct{}, workers)
	h.SetJudge(func(http.ResponseWriter, *http.Request, []receiver.Event) int {
		busy <- struct{}{}
		<-time.After(each)
		<-busy
		return http.StatusOK
	})
}

// The default of 32 requests would queue for longer than the timeout.
func TestASlowReceiverIsNotFlooded(t *testing.T) {
	h := newHook(t, site.WAL)
	h.Options = ", timeout: 2s"
	h.SetUp()
	h.takes(100*time.Millisecond, 1)
	h.backlog(70, "i")
	h.Run()
	h.CaughtUp()
	if got := h.duplicates(); got > 0 {
		t.Errorf("got %d duplicates, want none", got)
	}
}

func TestStatusAndMetricsShowTheLimit(t *testing.T) {
	h := newHook(t, site.WAL)
	h.Options = ", concurrency: 8"
	h.SetUp()
	bridge := h.Run()
	awaitLimit := func(limit int) {
		t.Helper()
		want := fmt.Sprintf(`walferry_endpoint_concurrency_limit{database=%q,endpoint="sink.webhook (%s)"} %d`, h.Name, h.Server.URL, limit)
		site.Await(t, "the metrics", func() error {
			if _, page := bridge.Get("/metrics"); !strings.Contains(page, want) {
				return fmt.Errorf("they lack %s", want)
			}
			return nil
		})
	}
	awaitLimit(4)
	h.AwaitDo(0, "status", "4 of at most 8")
	h.takes(50*time.Millisecond, 8)
	h.backlog(100, "i")
	awaitLimit(8)
	h.answer(http.StatusServiceUnavailable, "")
	h.backlog(100, "i")
	awaitLimit(1)
}

// Each fourth event has the same key, whose backlog is too long for the drain.
func TestADrainOpensNoNewGap(t *testing.T) {
	h := newHook(t, site.WAL)
	h.Options = ", concurrency: 8"
	h.SetUp(site.Keys{Database: "drain_timeout: 3s"})
	stopping := make(chan struct{})
	h.SetJudge(func(http.ResponseWriter, *http.Request, []receiver.Event) int {
		<-stopping
		<-time.After(100 * time.Millisecond)
		return http.StatusOK
	})
	h.backlog(200, "CASE WHEN i % 4 = 0 THEN 0 ELSE i END")
	bridge := h.Run()
	bridge.AwaitState("streaming", "in_flight_events:200 ")
	var stop sync.WaitGroup
	stop.Go(bridge.Stop)
	bridge.AwaitState("draining")
	close(stopping)
	stop.Wait()

	delivered := map[string]bool{}
	for _, e := range h.Events() {
		delivered[string(e.Value)] = true
	}
	prefix := 0
	for delivered[strconv.Itoa(prefix)] {
		prefix++
	}
	if beyond := len(delivered) - prefix; prefix == 0 || beyond > 8 {
		t.Errorf("got the first %d events and %d later ones, want at most one of those for each parallel request", prefix, beyond)
	}
}
