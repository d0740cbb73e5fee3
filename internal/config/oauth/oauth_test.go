package oauth

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/config"
)

func TestTokensOfAnEndpointAreRenewedInTime(t *testing.T) {
	var tokens atomic.Int32
	endpoint := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		_, _ = fmt.Fprintf(w, `{"access_token": "t%d", "expires_in": 3600}`, tokens.Add(1))
	}))
	defer endpoint.Close()
	b := &Source{OAuth: config.OAuth{TokenURL: endpoint.URL}}
	after := func(passed time.Duration, want string) {
		t.Helper()
		if i := b.issued.Load(); i != nil {
			i.renew, i.expiry = i.renew.Add(-passed), i.expiry.Add(-passed)
		}
		if got, err := b.Token(t.Context()); !strings.Contains(fmt.Sprint(got, err), want) {
			t.Errorf("got %q and %v, want %q", got, err, want)
		}
	}
	after(0, "t1")
	after(29*time.Minute, "t1")
	after(2*time.Minute, "t2")
	b.Forget()
	after(0, "t3")
	endpoint.Close()
	after(59*time.Minute, "t3")
	after(2*time.Minute, ErrNoToken.Error())
}

func TestOnlyAStandardErrorCodeIsShown(t *testing.T) {
	for code, shown := range map[string]bool{"invalid_client": true, "s3cret": false} {
		s, _ := endpoint(t, http.StatusUnauthorized, fmt.Sprintf(`{"error": %q}`, code))
		if _, err := s.Token(t.Context()); err == nil || strings.Contains(err.Error(), code) != shown {
			t.Errorf("%s: got %v", code, err)
		}
	}
}

func TestASharedTokenIsRenewedInTheBackground(t *testing.T) {
	source, requests := endpoint(t, http.StatusOK, `{"access_token": "t", "expires_in": 3600}`)
	s := &Shared{source: source}
	after := func(passed time.Duration, waits bool, want int32) {
		t.Helper()
		s.mu.Lock() // a request closes its channel before it has stored its answer
		for _, at := range []*time.Time{&s.expiry, &s.renew, &s.answered} {
			*at = at.Add(-passed)
		}
		s.mu.Unlock()
		if token, _, _ := s.look(t.Context()); (token == "") != waits {
			t.Errorf("after %s: got the token %q", passed, token)
		}
		s.mu.Lock()
		fetching := s.fetching
		s.mu.Unlock()
		if fetching != nil {
			<-fetching
		}
		if got := requests.Load(); got != want {
			t.Errorf("after %s: got %d requests, want %d", passed, got, want)
		}
	}
	after(0, true, 1)
	after(29*time.Minute, false, 1)
	after(2*time.Minute, false, 2)
	s.Rejected(t.Context(), "t")
	after(askEvery, false, 3)
	after(61*time.Minute, true, 4)
}
