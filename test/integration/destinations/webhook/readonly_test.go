package webhook

import (
	"net/http"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// Providers set default_transaction_read_only when the disk is nearly full. With webhooks, the state is in that database too.
func TestReadOnlyDatabaseIsDrained(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		source   site.Source
		twoHosts bool
	}{
		"wal":       {site.WAL, false},
		"two hosts": {site.WAL, true},
		"poll":      {site.Polling, false},
		"mark":      {site.Marking, false},
	} {
		t.Run(name, func(t *testing.T) {
			h := newHook(t, c.source)
			direct := h.DSN
			if c.twoHosts {
				h.DSN = strings.Replace(direct, "@", "@"+servers.HeldAddr(t)+",", 1)
			}
			h.SetUp(letters)
			h.DSN = direct
			h.answer(http.StatusUnprocessableEntity, "b1")
			h.Write("a1", "b1", "a2")
			end := h.Query("SELECT pg_current_wal_lsn()")
			h.Exec("ALTER DATABASE " + h.Name + " SET default_transaction_read_only = on")

			p := h.Run()
			p.AwaitState("streaming")
			h.Expect("a1 a2")
			h.awaitLetters("1 refused")
			if c.source.Polls {
				h.AwaitDo(0, "find "+h.IDOf("a2"), ": delivered")
			} else {
				h.AwaitQuery("true", "SELECT confirmed_flush_lsn >= $2 FROM pg_replication_slots WHERE slot_name = $1", h.Name, end)
			}
			p.Stop()
		})
	}
}
