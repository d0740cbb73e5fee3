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
