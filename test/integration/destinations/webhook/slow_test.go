//go:build webhook

package webhook

import (
	"net/http"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/testkit/receiver"
	"github.com/walferry/walferry/internal/testkit/site"
)

// The checkpoint cannot move before the end of this transaction, which takes longer than the guard's patience.
func TestSlowTransactionIsNoStall(t *testing.T) {
	h := newHook(t, site.WAL)
	h.SetUp()
	h.SetJudge(func(http.ResponseWriter, *http.Request, []receiver.Event) int {
		<-time.After(500 * time.Millisecond)
		return http.StatusOK
	})
	p := h.Run()
	p.AwaitState("streaming")
	standby := h.Run()
	standby.AwaitState("standby")
	h.Exec("INSERT INTO outbox (aggregatetype, aggregateid, type, payload) SELECT 'order', 'k', 'T', to_json(n) FROM generate_series(1, 400) n")
	h.awaitEvents(110)
	for _, instance := range []*site.Process{p, standby} {
		if code, body := instance.Get("/readyz"); code != http.StatusOK {
			t.Errorf("/readyz: got %d %s, want 200", code, body)
		}
	}
	h.Do(0, "status", "flowing")
}
