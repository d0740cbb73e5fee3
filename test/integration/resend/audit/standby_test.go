package audit

import (
	"testing"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// The slot sends a transaction whose commit waits for a synchronous standby, but no query sees its rows.
func TestCommitsThatWaitForAStandbyAreNoAlarm(t *testing.T) {
	t.Parallel()
	settings := map[string]string{"synchronous_standby_names": "absent", "synchronous_commit": "local"}
	s := newShop(site.On(t, site.Postgres(t, servers.PostgresOptions{Settings: settings})), site.WAL)
	s.create("")
	s.start()
	s.send(1, 5)
	s.pruneUntil("0") // so the period has a correction
	s.send(1, 5)
	const waiting = " FROM pg_stat_activity WHERE wait_event = 'SyncRep'"
	ended := make(chan error, 2)
	for _, writers := range []string{"1", "2"} {
		conn := s.Connect()
		go func() {
			_, err := conn.Exec(t.Context(), "SET synchronous_commit = on;"+insert("outbox", 1, 5))
			ended <- err
		}()
		s.AwaitQuery(writers, "SELECT count(*)"+waiting)
		s.awaitBridge()
		s.expect(verdict{}) // the period is not judged yet
	}
	s.Exec("SELECT pg_cancel_backend(pid)" + waiting)
	s.Check(<-ended)
	s.Check(<-ended)
	s.expect(verdict{Verified: 3})
}
