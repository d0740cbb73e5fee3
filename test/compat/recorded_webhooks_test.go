package compat

import (
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/testkit/servers"
)

// webhookKind is a configuration that gives requests a form of their own.
type webhookKind struct {
	endpoint, outbox string // more YAML
	column           string // the type of the payload
	shows            string // a header that only this kind has
}

var webhookKinds = map[string]webhookKind{
	"json":        {column: "jsonb", shows: "Walferry-Tombstone"},
	"bytes":       {column: "bytea", shows: "Walferry-Encoding"},
	"batch":       {column: "jsonb", endpoint: "batch: 10, concurrency: 1", shows: "Walferry-Batch"},
	"cloudevents": {column: "jsonb", outbox: "format: cloudevents_binary", shows: "Ce-Id"},
}

// webhookEvents is what the receiver prints for the rows of sendWebhooks.
var webhookEvents = []string{
	`shop.events a Placed "{\"id\": \"a1\"}"` + "\n",
	`shop.events b/ü 1 Paid & sent "{\"id\": \"b1\"}"` + "\n",
	`shop.events c Deleted ""` + "\n",
}

// sendWebhooks returns the requests that v sends for three rows.
func sendWebhooks(t *testing.T, v *version, kind webhookKind) []request {
	w := newWorld(t)
	e := w.toEndpoint(kind.endpoint)
	w.outbox = "headers: {type: type}, columns: {timestamp: written}, " + kind.outbox
	w.exec("alter table outbox alter payload type " + kind.column + " using null")
	w.exec("alter table outbox alter written set default '2020-01-02 03:04:05Z'")
	w.ok(v, "init")
	w.exec(`insert into outbox values ('a1', 'order', 'a', 'Placed', '{"id": "a1"}'),
		('b1', 'order', 'b/ü 1', 'Paid & sent', '{"id": "b1"}'), ('c1', 'order', 'c', 'Deleted', null)`)
	w.catchUp(v).exits(0)
	return e.take()
}

// varyingHeaders differ in each request, or belong to the HTTP client.
var varyingHeaders = []string{"Webhook-Timestamp", "Webhook-Signature", "User-Agent", "Accept-Encoding"}

// encodedPosition matches a position in a header, also with escaped slashes.
var encodedPosition = regexp.MustCompile(`\d{10,}((/|%2F)[0-9A-F]+){4}`)

// requestFacts checks the signatures, and returns each header and body with its id, except for what differs in each run.
func requestFacts(t *testing.T, requests []request) facts {
	t.Helper()
	f := facts{}
	for _, r := range requests {
		if got, want := r.Header.Get("Webhook-Signature"), r.signature(); got != want {
			t.Errorf("%s: got the signature %s, want %s", r.id(), got, want)
		}
		for _, e := range r.events(t) {
			f.add("%s has the body %s", e.id(), e.Body)
			for name := range e.Header {
				if !slices.Contains(varyingHeaders, name) {
					f.add("%s has %s: %s", e.id(), name, encodedPosition.ReplaceAllString(e.Header.Get(name), "POSITION"))
				}
			}
		}
	}
	return f
}

// receives signs requests again with the present time, and requires that the receiver of v reads their events.
func receives(t *testing.T, v *version, requests []request) {
	t.Helper()
	address := servers.HeldAddr(t)
	receiver := launch(t, must(v.program("service"))(t), t.TempDir(), "receive", address, webhookSecret)
	receiver.AwaitOutput(serviceIsReady)
	for _, r := range requests {
		r.Header = r.Header.Clone()
		r.Header.Set("Webhook-Timestamp", strconv.FormatInt(time.Now().Unix(), 10))
		r.Header.Set("Webhook-Signature", r.signature())
		body := strings.NewReader(r.Body)
		post := must(http.NewRequestWithContext(t.Context(), http.MethodPost, "http://"+address, body))(t)
		post.Header = r.Header
		response, err := http.DefaultClient.Do(post)
		check(t, err)
		response.Body.Close()
		if response.StatusCode != http.StatusNoContent {
			t.Errorf("the receiver of %s answers %s to %s", v.name, response.Status, r.id())
		}
	}
	receiver.Kill()
	if got := slices.Sorted(strings.Lines(receiver.Stdout())); !slices.Equal(got, webhookEvents) {
		t.Errorf("the receiver of %s got %q, want %q", v.name, got, webhookEvents)
	}
}

// Today sends the same ids, headers and bodies for the same rows, and each side can be upgraded first.
func TestRecordedWebhooks(t *testing.T) {
	var sending sync.Mutex
	sentByKind := map[string][]request{}
	sendOnce := func(t *testing.T, name string) []request { // for all releases
		sending.Lock()
		defer sending.Unlock()
		if sentByKind[name] == nil {
			sentByKind[name] = sendWebhooks(t, today, webhookKinds[name])
		}
		return sentByKind[name]
	}
	eachOf(t, since(fourth), func(t *testing.T, old *version) {
		recorded := recordingOf(t, old, "webhooks", func() map[string][]request {
			all := map[string][]request{}
			for name, kind := range webhookKinds {
				all[name] = sendWebhooks(t, old, kind)
			}
			return all
		})
		for name, kind := range webhookKinds {
			t.Run(name, func(t *testing.T) {
				t.Parallel()
				released := recorded[name]
				if !slices.ContainsFunc(released, func(r request) bool { return r.Header.Get(kind.shows) != "" }) {
					t.Fatalf("the recording has no request with the header %s", kind.shows)
				}
				sent := sendOnce(t, name)
				for _, missing := range requestFacts(t, released).missingIn(requestFacts(t, sent)) {
					t.Errorf("broken since %s: %s", old.name, missing)
				}
				receives(t, today, released)
				if old.runs() {
					receives(t, old, sent)
				}
			})
		}
	})
}
