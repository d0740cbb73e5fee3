package audit

import (
	"testing"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// If the list names walferry, it publishes a transaction whose commit waits, and whose rows no query sees.
func TestCommitsThatWaitForAStandbyAreNoAlarm(t *testing.T) {
	t.Parallel()
	pg := site.Postgres(t, servers.PostgresOptions{Settings: map[string]string{"synchronous_commit": "local"}})
	s := newShop(site.On(t, pg), site.WAL)
	s.Check(pg.SetConf(t.Context(), map[string]string{"synchronous_standby_names": `FIRST 2 (absent, "walferry/` + s.Name + `")`}))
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
