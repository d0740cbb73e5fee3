package oauth

import (
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/oauth2"

	"github.com/walferry/walferry/internal/config"
)

func jwt(claims string) string {
	return "e30." + base64.RawURLEncoding.EncodeToString([]byte(claims)) + ".s3cret"
}

// endpoint returns a Source whose token endpoint gives one answer, and the number of requests.
func endpoint(t *testing.T, status int, body string) (*Source, *atomic.Int32) {
	var requests atomic.Int32
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		requests.Add(1)
		w.Header().Set("Content-Type", "application/json")
		w.Header().Set("Retry-After", "200")
		w.WriteHeader(status)
		_, _ = fmt.Fprint(w, body)
	}))
	t.Cleanup(server.Close)
	return &Source{OAuth: config.OAuth{TokenURL: server.URL, ClientSecret: "s3cret"}}, &requests
}

func TestATokenIsKeptIfItsLifetimeIsKnown(t *testing.T) {
	now := time.Now().Unix()
	for _, test := range []struct {
		token, more string
		requests    int32
	}{
		{"opaque", `, "expires_in": 3598.731`, 1},
		{"opaque", `, "expires_in": "3598.731"`, 1},
		{"opaque", `, "expires_in": 3.6e3`, 1},
		{"opaque", `, "expires_in": 1e30`, 1},
		{"opaque", `, "expires_in": -0.5`, 3},
		{"opaque", `, "expires_in": ""`, 3},
		{"opaque", "", 3},
		{jwt(fmt.Sprintf(`{"exp": %d}`, now+3600)), "", 1},
		{jwt(fmt.Sprintf(`{"exp": %d.5}`, now+3600)), `, "expires_in": null`, 1},
		{jwt(fmt.Sprintf(`{"exp": %d}`, now-1)), "", 3},
		{jwt(fmt.Sprintf(`{"exp": %d}`, now-1)), `, "expires_in": 3600`, 1}, // the clocks may differ
		{jwt(`{"exp": "soon"}`), "", 3},
	} {
		b, requests := endpoint(t, http.StatusOK, fmt.Sprintf(`{"access_token": %q%s}`, test.token, test.more))
		for range 3 {
			if got, err := b.Token(t.Context()); got != test.token {
				t.Errorf("%+v: got %q and %v", test, got, err)
			}
		}
		if requests.Load() != test.requests {
			t.Errorf("%+v: got %d requests", test, requests.Load())
		}
	}
}

func TestABusyTokenEndpointIsLeftAlone(t *testing.T) {
	b, requests := endpoint(t, http.StatusTooManyRequests, "s3cret")
	for range 3 {
		if _, err := b.Token(t.Context()); !errors.Is(err, ErrNoToken) || strings.Contains(err.Error(), "s3cret") {
			t.Errorf("got %v, want %v without the secret", err, ErrNoToken)
		}
	}
	b.issued.Store(&issued{token: "old", expiry: time.Now().Add(time.Hour)})
	if got, err := b.Token(t.Context()); got != "old" || requests.Load() != 1 {
		t.Errorf("got %q and %v after %d requests, want the old token after 1", got, err, requests.Load())
	}
	b.busy.Load().until = time.Now()
	_, _ = b.Token(t.Context())
	if requests.Load() != 2 {
		t.Errorf("got %d requests after the wait, want 2", requests.Load())
	}
}

func FuzzLifetime(f *testing.F) {
	f.Add(`{"expires_in": 1.5, "exp": 1e400}`)
	f.Add(`{"expires_in": "7", "exp": 1772445600.5}`)
	f.Fuzz(func(t *testing.T, text string) {
		if got := roundLifetime([]byte(text)); json.Valid(got) != json.Valid([]byte(text)) {
			t.Errorf("got %q", got)
		}
		if got := expiry(&oauth2.Token{AccessToken: jwt(text)}); !got.IsZero() && got.Unix() < 0 {
			t.Errorf("got %s", got)
		}
	})
}
