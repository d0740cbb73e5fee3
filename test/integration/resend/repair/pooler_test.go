//go:build pooler

package repair

import (
	"fmt"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// The waiting writers take all free sessions of the pool that they share with the command.
func TestGivingWayThroughPgBouncer(t *testing.T) {
	const sessions = 4
	s := newShop(t, brokers.Webhook)
	pooler, err := servers.PgBouncer(t.Context(), s.pg, "pool_mode = transaction", fmt.Sprint("default_pool_size = ", sessions))
	s.Check(err)
	t.Cleanup(func() { _ = pooler.Close() })
	s.Source = site.Marking
	s.role = "postgres"
	s.addr = pooler.Addr()
	s.configure()
	s.Do(0, "init")
	finish := s.blockedReplay(5000)
	s.AwaitQuery("2", "SELECT count(*) FROM pg_stat_activity WHERE xact_start IS NOT NULL AND application_name = 'walferry'")
	migrated := s.migrate(addColumn)
	var writers sync.WaitGroup
	for range 2 * sessions {
		writers.Go(func() {
			conn, err := pgx.Connect(t.Context(), s.ownDSN())
			if err == nil {
				defer conn.Close(t.Context())
				_, err = conn.Exec(t.Context(), insertWithin("outbox", "5s"))
			}
			if err != nil {
				t.Error(err)
			}
		})
	}
	writers.Wait()
	finish(1, gaveWay)
	migrated()
}
