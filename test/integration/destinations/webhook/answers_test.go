package webhook

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/testkit/receiver"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

func TestAWrongEndpointBlocksAndMakesNoDeadLetters(t *testing.T) {
	h := newHook(t, site.WAL)
	h.Options = ", give_up_after: 1ms"
	h.SetUp(letters)
	bridge := h.Run()
	for i, status := range []int{301, 302, 303, 307, 401, 403, 404, 405, 410, 429, 500, 502, 503} {
		h.answer(status, "")
		h.Write(fmt.Sprint("a", status))
		bridge.AwaitState("blocked", fmt.Sprintf("sink.webhook (%s) answers %d", h.Server.URL, status))
		if _, page := bridge.Get("/"); i == 0 && (!strings.Contains(page, "redirects are not followed") || strings.Contains(page, "pl4nted")) {
			t.Errorf("the page lacks the reason, or has a secret: %s", page)
		}
		h.SetJudge(nil)
		h.awaitEvents(i + 1)
	}
	h.SetJudge(func(w http.ResponseWriter, _ *http.Request, _ []receiver.Event) int {
		conn, _, _ := http.NewResponseController(w).Hijack()
		_, _ = fmt.Fprintln(conn, plantedInAnswer)
		_ = conn.Close()
		return http.StatusInternalServerError
	})
	h.Write("b1")
	bridge.AwaitState("blocked", "without a valid HTTP answer")
	h.awaitLetters("")
}

// askToWait answers the events of these keys with 429 and the longest Retry-After. It returns the number of such answers so far.
func (h hook) askToWait(keys string) *atomic.Int64 {
	var answers atomic.Int64
	h.SetJudge(func(w http.ResponseWriter, _ *http.Request, events []receiver.Event) int {
		if !strings.Contains(keys, string(events[0].Key)) {
			return http.StatusOK
		}
		answers.Add(1)
		w.Header().Set("Retry-After", "300")
		return http.StatusTooManyRequests
	})
	return &answers
}

func TestRetryAfterDelaysOnlyItsKey(t *testing.T) {
	h := newHook(t, site.WAL)
	h.SetUp()
	answers := h.askToWait("a")
	h.Write("a1", "a2")
	h.Run().AwaitOutput("answers 429")
	h.Write("b1", "b2", "c1")
	h.Expect("b1 b2 c1")
	if got := answers.Load(); got != 1 {
		t.Errorf("got %d requests for the key that waits, want 1", got)
	}
}

func TestWidespreadRetryAfterPausesAllKeys(t *testing.T) {
	h := newHook(t, site.WAL)
	h.Options = ", concurrency: 1"
	h.SetUp()
	answers := h.askToWait("abcdef")
	h.Write("a1", "b1", "c1", "d1", "e1", "f1")
	h.Run().AwaitOutput("answers 429")
	<-time.After(2 * time.Second) // longer than the first pauses without Retry-After
	if got := answers.Load(); got > 3 {
		t.Errorf("got %d requests, want a pause after 3", got)
	}
}

func TestKeysGoInParallelUpToTheBound(t *testing.T) {
	h := newHook(t, site.WAL)
	h.Options = ", concurrency: 3"
	h.SetUp()
	var active atomic.Int32
	var keys sync.Map
	full, fill := context.WithCancel(t.Context())
	h.SetJudge(func(_ http.ResponseWriter, _ *http.Request, events []receiver.Event) int {
		n, key := active.Add(1), string(events[0].Key)
		defer active.Add(-1)
		defer keys.Delete(key)
		if _, busy := keys.Swap(key, true); busy || n > 3 {
			t.Errorf("got %d requests at a time; two of key %s: %t", n, key, busy)
		}
		if n == 3 {
			time.AfterFunc(200*time.Millisecond, fill)
		}
		<-full.Done()
		return http.StatusOK
	})
	h.Write("a1", "a2", "b1", "c1", "d1", "e1", "b2")
	h.Run()
	h.Expect("a1 a2 b1 c1 d1 e1 b2")
}

func TestASilentEndpointTimesOut(t *testing.T) {
	h := newHook(t, site.WAL)
	h.Options = ", timeout: 1s"
	h.SetUp()
	h.SetJudge(func(_ http.ResponseWriter, r *http.Request, _ []receiver.Event) int {
		<-r.Context().Done()
		return http.StatusInternalServerError
	})
	h.Write("a1")
	h.Run().AwaitState("blocked", "does not answer: timeout")
	h.SetJudge(nil)
	h.awaitEvents(1)
}

func TestAnEndpointThatIsDownLetsOthersPass(t *testing.T) {
	h := newHook(t, site.WAL)
	h.endpoints(fmt.Sprintf("[{url: 'http://%s', secret: %s, topics: '*.invoice'}, %s]", servers.HeldAddr(t), receiver.Secret, h.YAML()))
	h.SetUp(letters)
	h.Do(1, "doctor", "sink.webhook[0]", "connection refused")
	h.Exec(`INSERT INTO outbox (aggregatetype, aggregateid, type, payload) VALUES ('invoice', 'i', 't', '"i1"')`)
	bridge := h.Run()
	bridge.AwaitState("blocked", "sink.webhook[0]", "cannot be reached: connection refused")
	h.Write("a1", "a2")
	h.Expect("a1 a2")
	bridge.Kill()

	h.Options = ", topics: ['*.order', '*.invoice']"
	h.endpoints(h.YAML())
	h.Use(letters)
	h.Do(0, "doctor", "no endpoint takes all of")
	h.Exec(`INSERT INTO outbox (aggregatetype, aggregateid, type, payload) VALUES ('refund', 'r', 't', '"r1"')`)
	h.Run()
	h.pass("a3")
	h.awaitLetters("1 unroutable")
	if got := h.firsts("a") + " " + h.firsts("i"); got != "a1 a2 a3 i1" {
		t.Errorf("got %s, want each event under one webhook-id", got)
	}
}

func TestBytesAfterAnAnswerReachNoLog(t *testing.T) {
	h := newHook(t, site.WAL)
	h.SetUp()
	h.SetJudge(func(w http.ResponseWriter, _ *http.Request, _ []receiver.Event) int {
		if conn, _, err := http.NewResponseController(w).Hijack(); err == nil {
			_, _ = conn.Write([]byte("HTTP/1.1 204 No Content\r\n\r\ns3cret"))
			_ = conn.Close()
		}
		panic(http.ErrAbortHandler)
	})
	h.Write("a1")
	bridge := h.Run()
	bridge.AwaitOutput("Unsolicited response")
	if strings.Contains(bridge.Output(), "s3cret") {
		t.Error("the log has a part of the answer")
	}
}

func TestAKeyWaitsOnlyAtItsOwnEndpoint(t *testing.T) {
	h := newHook(t, site.WAL)
	down := "http://" + servers.HeldAddr(t)
	h.endpoints(fmt.Sprintf("[{url: '%s', secret: %s, topics: '*.invoice'}, %s]", down, receiver.Secret, h.YAML()))
	h.SetUp()
	h.Exec(`INSERT INTO outbox (aggregatetype, aggregateid, type, payload) VALUES ('invoice', 'a', 't', '"i1"')`)
	h.Write("a1", "a2")
	bridge := h.Run()
	h.Expect("a1 a2")
	h.answer(http.StatusInternalServerError, "")
	h.Write("a3")
	bridge.AwaitOutput("cannot be reached")
	site.Await(t, "the metrics", func() error {
		_, page := bridge.Get("/metrics")
		for _, want := range []string{
			fmt.Sprintf(`endpoint="sink.webhook[0] (%s)",outcome="accepted"} 0`, down),
			fmt.Sprintf(`endpoint="sink.webhook[1] (%s)",outcome="accepted"} 2`, h.Server.URL),
			fmt.Sprintf(`endpoint="sink.webhook[1] (%s)",status="500"}`, h.Server.URL),
		} {
			if !strings.Contains(page, want) {
				return fmt.Errorf("they lack %s", want)
			}
		}
		return nil
	})
}

func TestAProxyIsNamedWhenItFails(t *testing.T) {
	h := newHook(t, site.WAL)
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, plantedInAnswer, http.StatusProxyAuthRequired)
	}))
	defer proxy.Close()
	addr := proxy.Listener.Addr().String()
	withLogin := "http://user:" + plantedInAnswer + "@" + addr
	h.Env = append(h.Env, "HTTPS_PROXY="+withLogin, "HTTP_PROXY="+withLogin, "NO_PROXY=", "no_proxy=")
	for _, scheme := range []string{"http", "https"} {
		h.URL = scheme + "://receiver.invalid" // only the proxy gets this name
		h.SetUp()
		h.Do(1, "doctor --send-test-event", "the proxy "+addr+" answers 407", "HTTPS_PROXY")
	}
	proxy.Close()
	h.Do(1, "doctor --send-test-event", "the proxy "+addr+" cannot be reached: connection refused")
}
