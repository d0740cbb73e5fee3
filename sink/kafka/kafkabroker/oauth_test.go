package kafkabroker

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/walferry/walferry/internal/config"
)

func TestATokenIsKeptUntilABrokerRejectsIt(t *testing.T) {
	var tokens atomic.Int32
	endpoint := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		_, _ = fmt.Fprintf(w, `{"access_token": "t%d", "expires_in": 3600}`, tokens.Add(1))
	}))
	defer endpoint.Close()
	b := newBearer(config.OAuth{TokenURL: endpoint.URL, Extensions: map[string]string{"pool": "p"}})
	sends := func(want string) {
		t.Helper()
		if _, sent, err := b.Authenticate(t.Context(), ""); !strings.Contains(string(sent), want) {
			t.Errorf("got %q and %v, want %q", sent, err, want)
		}
	}
	sends("\x01auth=Bearer t1\x01pool=p\x01\x01")
	sends("Bearer t1")
	_, _, _ = b.Challenge([]byte(`{"status":"invalid_token"}`))
	sends("Bearer t2")
}
