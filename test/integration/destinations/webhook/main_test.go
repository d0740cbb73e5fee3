// Package webhook tests what is special to sink.webhook, with the binary and endpoints on loopback. The tests with nginx and with the reference
// verifiers need the build tag webhook: see `make test-all PART=receivers`.
package webhook

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/receiver"
	"github.com/walferry/walferry/internal/testkit/site"
)

func TestMain(m *testing.M) { os.Exit(site.Main(m)) }

var (
	letters = site.Keys{Table: "on_poison: dead_letter"}
	parking = site.Keys{Table: "on_poison: dead_letter, park_keys: true, order_column: n"}
)

const plantedInAnswer = "pl4nted-in-answer"

// hook is a deployment with one endpoint.
type hook struct {
	*site.Deployment
	*brokers.Endpoint
}

func newHook(t *testing.T, source site.Source) hook {
	t.Parallel()
	return hookOf(t, source)
}

// hookOf is newHook for a test that needs several.
func hookOf(t *testing.T, source site.Source) hook {
	s := site.New(t)
	t.Cleanup(func() {
		if strings.Contains(s.Said(), plantedInAnswer) {
			t.Error("walferry has printed a part of an answer")
		}
	})
	e := brokers.NewEndpoint(s, nil)
	return hook{&site.Deployment{Site: s, Source: source, Broker: e}, e}
}

// eachWay runs a test with both sources, and with batches.
func eachWay(t *testing.T, test func(hook)) {
	t.Parallel()
	t.Run("wal", func(t *testing.T) { test(newHook(t, site.WAL)) })
	t.Run("poll", func(t *testing.T) { test(newHook(t, site.Polling)) })
	t.Run("batches", func(t *testing.T) {
		h := newHook(t, site.WAL)
		h.Options = ", batch: 10, concurrency: 2"
		test(h)
	})
}

// configured is a broker with another section sink.webhook.
type configured struct {
	site.Broker
	yaml string
}

func (c configured) Keys() site.Keys { return site.Keys{Sink: "webhook: " + c.yaml} }

func (h hook) endpoints(yaml string) { h.Broker = configured{h.Endpoint, yaml} }

// answer gives this status to each request with an event that contains text.
func (h hook) answer(status int, text string) {
	h.SetJudge(func(w http.ResponseWriter, _ *http.Request, events []receiver.Event) int {
		if !slices.ContainsFunc(events, func(e receiver.Event) bool { return strings.Contains(string(e.Value), text) }) {
			return http.StatusOK
		}
		w.Header().Set("Location", "/"+plantedInAnswer)
		w.WriteHeader(status)
		fmt.Fprint(w, plantedInAnswer)
		return status
	})
}

// file replaces a file in one step, and returns its path.
func (h hook) file(name, text string) string {
	path := filepath.Join(h.Dir, name)
	h.Check(os.WriteFile(path+".new", []byte(text), 0o600))
	h.Check(os.Rename(path+".new", path))
	return path
}

// awaitLetters waits until the open dead letters are these, such as "2 parked, 1 refused".
func (h hook) awaitLetters(want string) {
	h.T.Helper()
	h.AwaitQuery(want, `SELECT string_agg(n || ' ' || kind, ', ' ORDER BY kind)
		FROM (SELECT kind, count(*) AS n FROM walferry_state.dead_letters WHERE outcome = '' GROUP BY 1) AS kinds`)
}

func (h hook) awaitEvents(n int) []receiver.Event {
	h.T.Helper()
	site.Await(h.T, "events", func() error {
		if got := len(h.Events()); got < n {
			return fmt.Errorf("got %d, want %d", got, n)
		}
		return nil
	})
	return h.Events()
}

// backlog inserts n events in one transaction. Their payloads are the numbers i from 0 on, and key is an expression with i.
func (h hook) backlog(n int, key string) {
	h.Exec(`INSERT INTO outbox (aggregatetype, aggregateid, type, payload) SELECT 'order', `+key+`, 't', to_jsonb(i) FROM generate_series(0, $1::int - 1) i`, n)
}

// duplicates returns how many events have come with a webhook-id that an earlier one had.
func (h hook) duplicates() int {
	events := h.Events()
	ids := map[string]bool{}
	for _, e := range events {
		ids[e.WebhookID] = true
	}
	return len(events) - len(ids)
}

// firsts returns the texts of a key's events, without those whose webhook-id has come before.
func (h hook) firsts(key string) string {
	var texts []string
	seen := map[string]bool{}
	for _, e := range h.Events() {
		if string(e.Key) == key && !seen[e.WebhookID] {
			texts = append(texts, strings.Trim(string(e.Value), `"`))
		}
		seen[e.WebhookID] = true
	}
	return strings.Join(texts, " ")
}

// pass writes an event, and waits until the stored progress covers it.
func (h hook) pass(text string) {
	h.T.Helper()
	h.Write(text)
	h.AwaitDo(0, "find "+h.IDOf(text), ": delivered")
}
