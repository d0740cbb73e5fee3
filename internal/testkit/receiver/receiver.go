// Package receiver is an endpoint for webhooks, for tests and the demo. It follows docs/guides/webhooks.md, and shares no code with the sink.
package receiver

import (
	"bytes"
	"cmp"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
)

// Secret is the default secret of a Receiver.
const Secret = "whsec_dGVzdHMgb25seSwgbm90IGEgcmVhbCBzZWNyZXQh"

// Event is a received event.
type Event struct {
	WebhookID, Topic string
	Key, Value       []byte            // nil for NULL
	Headers          map[string]string // of the event
	HTTP             http.Header
}

// Judge returns the status for a request with a valid signature. It may also block, set headers, or panic with http.ErrAbortHandler.
type Judge func(w http.ResponseWriter, r *http.Request, events []Event) int

// Receiver is an http.Handler that keeps the events which it accepts. The zero value accepts all that are signed with Secret.
type Receiver struct {
	mu       sync.Mutex
	secret   string
	judge    Judge
	events   []Event
	requests int
}

// SetSecret replaces the secret.
func (rc *Receiver) SetSecret(secret string) {
	rc.mu.Lock()
	defer rc.mu.Unlock()
	rc.secret = secret
}

// SetJudge replaces the judge; nil accepts all.
func (rc *Receiver) SetJudge(judge Judge) {
	rc.mu.Lock()
	defer rc.mu.Unlock()
	rc.judge = judge
}

// Keep adds accepted events. A Judge calls it to handle events and still fail.
func (rc *Receiver) Keep(events []Event) {
	rc.mu.Lock()
	defer rc.mu.Unlock()
	rc.events = append(rc.events, events...)
}

// Events returns the accepted events, with duplicates. Do not change them.
func (rc *Receiver) Events() []Event {
	rc.mu.Lock()
	defer rc.mu.Unlock()
	return slices.Clip(rc.events)
}

// Requests returns the number of all requests.
func (rc *Receiver) Requests() int {
	rc.mu.Lock()
	defer rc.mu.Unlock()
	return rc.requests
}

func (rc *Receiver) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	rc.mu.Lock()
	rc.requests++
	secret, judge := cmp.Or(rc.secret, Secret), rc.judge
	rc.mu.Unlock()
	if r.Method != http.MethodPost { // like most pages that a redirect leads to
		return
	}
	body, err := io.ReadAll(r.Body)
	if err != nil || !signed(secret, r.Header, body) {
		w.WriteHeader(http.StatusUnauthorized)
		return
	}
	events, err := parse(r.Header, body)
	status := http.StatusNoContent
	if err != nil {
		status = http.StatusBadRequest
	} else if judge != nil {
		status = judge(w, r, events)
	}
	if status/100 == 2 {
		rc.Keep(events)
	}
	w.WriteHeader(status)
}

func signed(secret string, header http.Header, body []byte) bool {
	key, err := base64.StdEncoding.DecodeString(strings.TrimPrefix(secret, "whsec_"))
	mac := hmac.New(sha256.New, key)
	_, _ = fmt.Fprintf(mac, "%s.%s.%s", header.Get("webhook-id"), header.Get("webhook-timestamp"), body)
	return err == nil && slices.Contains(strings.Fields(header.Get("webhook-signature")), "v1,"+base64.StdEncoding.EncodeToString(mac.Sum(nil)))
}

func parse(header http.Header, body []byte) (events []Event, err error) {
	if header.Get("walferry-batch") == "" {
		e, err := parseEvent(header, body)
		return []Event{e}, err
	}
	var batch []struct {
		Headers map[string]string
		Body    json.RawMessage
		Bytes   []byte `json:"body_base64"`
	}
	if err := json.Unmarshal(body, &batch); err != nil {
		return nil, err
	}
	for _, element := range batch {
		header := http.Header{}
		for name, value := range element.Headers {
			header.Set(name, value)
		}
		if element.Bytes == nil {
			element.Bytes = element.Body
		}
		e, err := parseEvent(header, element.Bytes)
		if err != nil {
			return nil, err
		}
		events = append(events, e)
	}
	return events, nil
}

func parseEvent(header http.Header, body []byte) (Event, error) {
	topic, topicErr := url.PathUnescape(header.Get("walferry-topic"))
	key, keyErr := url.PathUnescape(header.Get("walferry-key"))
	all, err := url.ParseQuery(header.Get("walferry-headers"))
	e := Event{WebhookID: header.Get("webhook-id"), Topic: topic, Value: bytes.Clone(body), Headers: map[string]string{}, HTTP: header}
	for name := range all {
		e.Headers[name] = all.Get(name)
	}
	if header.Values("walferry-key") != nil {
		e.Key = []byte(key)
	}
	if header.Get("walferry-tombstone") == "true" {
		e.Value = nil
	} else if header.Get("walferry-encoding") == "base64" {
		err = errors.Join(err, json.Unmarshal(body, &e.Value))
	}
	return e, errors.Join(topicErr, keyErr, err)
}
