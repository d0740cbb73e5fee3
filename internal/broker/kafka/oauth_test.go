package kafka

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
	b := &bearer{OAuth: config.OAuth{TokenURL: endpoint.URL, Extensions: map[string]string{"pool": "p"}}}
	after := func(passed time.Duration, want string) {
		t.Helper()
		if i := b.issued.Load(); i != nil {
			i.renew, i.expiry = i.renew.Add(-passed), i.expiry.Add(-passed)
		}
		if _, sent, err := b.Authenticate(t.Context(), ""); !strings.Contains(fmt.Sprint(string(sent), err), want) {
			t.Errorf("got %q and %v, want %q", sent, err, want)
		}
	}
	after(0, "\x01auth=Bearer t1\x01pool=p\x01\x01")
	after(29*time.Minute, "Bearer t1")
	after(2*time.Minute, "Bearer t2")
	_, _, _ = b.Challenge([]byte(`{"status":"invalid_token"}`))
	after(0, "Bearer t3")
	endpoint.Close()
	after(59*time.Minute, "Bearer t3")
	after(2*time.Minute, ErrNoToken.Error())
}
