package compat

import (
	"bytes"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
)

const webhookKey = "tests only, not a real secret"

var webhookSecret = "whsec_" + base64.StdEncoding.EncodeToString([]byte(webhookKey))

// request is a webhook as it has arrived.
type request struct {
	Header http.Header
	Body   string
}

func (r request) id() string { return r.Header.Get("Webhook-Id") }

// signature returns what Standard Webhooks requires in the header Webhook-Signature.
func (r request) signature() string {
	mac := hmac.New(sha256.New, []byte(webhookKey))
	mac.Write([]byte(r.id() + "." + r.Header.Get("Webhook-Timestamp") + "." + r.Body))
	return "v1," + base64.StdEncoding.EncodeToString(mac.Sum(nil))
}

// events returns the request, or the elements of a batch. It requires that the id of a batch follows from theirs.
func (r request) events(t *testing.T) (all []request) {
	t.Helper()
	if r.Header.Get("Walferry-Batch") == "" {
		return []request{r}
	}
	var elements []struct {
		Headers map[string]string
		Body    json.RawMessage
	}
	check(t, json.Unmarshal([]byte(r.Body), &elements))
	ids := sha256.New()
	for _, element := range elements {
		e := request{Header: http.Header{}, Body: string(element.Body)}
		for name, value := range element.Headers {
			e.Header.Set(name, value)
		}
		ids.Write(append(binary.BigEndian.AppendUint32(nil, uint32(len(e.id()))), e.id()...))
		all = append(all, e)
	}
	if want := "batch_" + hex.EncodeToString(ids.Sum(nil)[:16]); r.id() != want {
		t.Errorf("got the id %s for a batch, want %s", r.id(), want)
	}
	return all
}

// endpoint keeps the requests of a world.
type endpoint struct {
	mu       sync.Mutex
	requests []request
	status   int
}

// toEndpoint lets the world send webhooks. options has more keys of the endpoint.
func (w *world) toEndpoint(options string) *endpoint {
	e := &endpoint{status: http.StatusNoContent}
	server := httptest.NewServer(e)
	w.Cleanup(server.Close)
	w.prefix = "shop."
	w.sink = fmt.Sprintf("webhook: [{url: %q, secret: %q, %s}]", server.URL, webhookSecret, options)
	return e
}

func (e *endpoint) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var body bytes.Buffer
	if _, err := io.Copy(&body, r.Body); err != nil {
		w.WriteHeader(http.StatusRequestTimeout)
		return
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	if r.Method == http.MethodPost {
		e.requests = append(e.requests, request{r.Header, body.String()})
	}
	w.WriteHeader(e.status)
}

func (e *endpoint) answer(status int) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.status = status
}

// take returns the requests since its last call.
func (e *endpoint) take() []request {
	e.mu.Lock()
	defer e.mu.Unlock()
	taken := e.requests
	e.requests = nil
	return taken
}

func webhookIDs(requests []request) (ids []string) {
	for _, r := range requests {
		ids = append(ids, r.id())
	}
	slices.Sort(ids)
	return ids
}

// A receiver drops duplicates by their id. So an event that the release has sent keeps it, when today sends it again.
func TestWebhookKeepsItsIDAcrossAnUpgrade(t *testing.T) {
	eachReleaseFrom(t, fourth, func(t *testing.T, old *version) {
		w := newWorld(t)
		e := w.toEndpoint("")
		w.outbox = "on_poison: dead_letter"
		sendsAgain := func(how string, released []request) {
			got := webhookIDs(e.take())
			want := slices.Compact(webhookIDs(released))
			if len(want) != 1 || !strings.HasPrefix(want[0], "msg_") || !slices.Equal(got, want) {
				t.Errorf("%s: got the ids %q, want the one in %q", how, got, want)
			}
		}
		w.ok(old, "init")
		e.answer(http.StatusUnprocessableEntity)
		w.insert("a1")
		w.catchUp(old).exits(0)
		refused := e.take()
		e.answer(http.StatusNoContent)
		w.insert("b1")
		w.catchUp(old).exits(0)
		accepted := e.take()

		w.ok(today, "dlq", "retry")
		sendsAgain("the retry of a dead letter", refused)

		w.exec("delete from outbox where id = 'a1'")
		w.ok(today, "drop", "--yes")
		w.ok(today, "init", "--backfill")
		sendsAgain("a backfill", accepted)
	})
}
