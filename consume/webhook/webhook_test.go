package webhook

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/walferry/walferry/consume/event"
	"github.com/walferry/walferry/consume/subscribe"
)

// secret has 24 zero bytes.
const secret, otherSecret = "whsec_AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA", "whsec_BBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBB"

func signed(id, body string, age time.Duration) *http.Request {
	r, timestamp := httptest.NewRequest(http.MethodPost, "/", strings.NewReader(body)), fmt.Sprint(time.Now().Add(-age).Unix())
	mac := hmac.New(sha256.New, make([]byte, 24))
	mac.Write([]byte(id + "." + timestamp + "." + body))
	r.Header = http.Header{
		"Webhook-Id": {id}, "Webhook-Timestamp": {timestamp}, "Walferry-Topic": {"t"}, "Walferry-Headers": {"id=1"},
		"Webhook-Signature": {"v1,b3RoZXI= v1," + base64.StdEncoding.EncodeToString(mac.Sum(nil))},
	}
	return r
}

func with(name, value string) *http.Request {
	r := signed("a", "1", 0)
	r.Header.Set(name, value)
	return r
}

func TestAnswers(t *testing.T) {
	changed, failure := signed("a", "1", 0), errors.New("s3cret")
	changed.Body = io.NopCloser(strings.NewReader("2"))
	results := map[string]error{
		"error": failure, "permanent": subscribe.Permanent(failure), "away": subscribe.Permanent(subscribe.Unavailable(failure)),
		"later": subscribe.RetryAfter(1500*time.Millisecond, failure),
	}
	for i, test := range []struct {
		request *http.Request
		want    string // status, calls of the handler, Retry-After
	}{
		{signed("a", "1", 0), "204 1 []"},
		{signed("a", "error", 0), "500 1 []"},
		{signed("a", "panic", 0), "500 1 []"},
		{signed("a", "later", 0), "500 1 [2]"},
		{signed("a", "permanent", 0), "422 1 []"},
		{signed("a", "away", 0), "503 1 []"},
		{signed("test_a", "1", 0), "204 0 []"},
		{signed("a", "longer than ten", 0), "413 0 []"},
		{signed("a", "1", 6*time.Minute), "401 0 []"},
		{signed("a", "1", -6*time.Minute), "401 0 []"},
		{signed("a.b", "1", 0), "401 0 []"},
		{changed, "401 0 []"},
		{with("webhook-id", "b"), "401 0 []"},
		{with("webhook-signature", ""), "401 0 []"},
		{with("walferry-headers", ""), "503 0 []"},
		{with("walferry-tombstone", "true"), "503 0 []"},
		{httptest.NewRequest(http.MethodGet, "/", nil), "405 0 []"},
	} {
		calls, cfg := 0, Config{Secret: otherSecret + "\r\n" + secret + "\n", MaxBody: 10, Log: slog.New(slog.DiscardHandler)}
		handler, err := New(cfg, func(_ context.Context, m event.Message) error {
			calls++
			if string(m.Value) == "panic" {
				panic(failure)
			}
			return results[string(m.Value)]
		})
		if err != nil {
			t.Fatal(err)
		}
		w := httptest.NewRecorder()
		handler.ServeHTTP(w, test.request)
		if got := fmt.Sprint(w.Code, calls, w.Header().Values("Retry-After")); got != test.want || strings.Contains(w.Body.String(), "s3cret") {
			t.Errorf("request %d: got %s and %q, want %s", i, got, w.Body, test.want)
		}
	}
}

func TestASecretIsRequired(t *testing.T) {
	for _, text := range []string{"", "\n", "whsec_", "whsec_c2hvcnQ=", secret + " !"} {
		if _, err := New(Config{Secret: text}, new(subscribe.Router).Handle); !errors.Is(err, errSecret) {
			t.Errorf("%q: got %v, want %v", text, err, errSecret)
		}
	}
}

func FuzzParse(f *testing.F) {
	f.Add(`[{"headers": {"walferry-topic": "t", "walferry-headers": "id=1", "walferry-encoding": "base64", "ce-id": "%41"}, "body": "AP8="}]`)
	f.Add(`[{"headers": {"walferry-key": "%"}, "body_base64": ""}, null]`)
	f.Fuzz(func(t *testing.T, body string) {
		all, _ := parse(http.Header{"Webhook-Id": {"batch_1"}}, []byte(body))
		for _, d := range all {
			if d.message.Topic == "" || len(d.message.Headers) == 0 {
				t.Errorf("got %+v, want a topic and headers", d)
			}
		}
	})
}
