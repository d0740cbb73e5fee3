package bounds

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// These are the usual ways to get a database for oneself, as for a copy. The leader and the standby must both outlast them.
func TestADatabaseThatRefusesConnectionsForAWhile(t *testing.T) {
	onEachSource(t, func(t *testing.T, source string) {
		admin := site.New(t)
		s := newShop(site.New(t))
		s.Exec("CREATE ROLE " + s.Name + " LOGIN REPLICATION; GRANT CREATE ON DATABASE " + s.Name + " TO PUBLIC; GRANT CREATE ON SCHEMA public TO PUBLIC")
		s.DSN = s.DSNOf(s.Name)
		s.configure(source, "").Do(0, "init")
		leader := s.Run()
		leader.AwaitState("streaming")
		standby := s.Run()
		standby.AwaitState("standby")

		const (
			shut       = "ALTER DATABASE $DB ALLOW_CONNECTIONS false"
			open       = "ALTER DATABASE $DB ALLOW_CONNECTIONS true"
			disconnect = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = '$DB'"
		)
		exec := func(statements ...string) {
			for _, sql := range statements {
				admin.Exec(strings.ReplaceAll(sql, "$DB", s.Name))
			}
		}
		awaitStall := func(advice string) {
			leader.AwaitState("waiting", "verdict:stalled", advice)
			standby.AwaitState("waiting", "verdict:stalled", advice)
		}
		exec(shut, disconnect)
		awaitStall("ALLOW_CONNECTIONS")
		exec("ALTER DATABASE $DB RENAME TO $DB_aside")
		awaitStall("the database of the DSN does not exist")
		exec("ALTER DATABASE $DB_aside RENAME TO $DB", "REVOKE CONNECT ON DATABASE $DB FROM PUBLIC", open)
		awaitStall("GRANT the role CONNECT")
		exec("GRANT CONNECT ON DATABASE $DB TO PUBLIC")
		s.write("after")
		s.await("after")
		s.AwaitDo(0, "status", "flowing")
	})
}

func TestAnErrorOfTheStorageThatPasses(t *testing.T) {
	t.Parallel()
	pg := site.Postgres(t, servers.PostgresOptions{})
	s := newShop(site.On(t, pg)).configure(fromWAL, "")
	s.Do(0, "init")
	bridge := s.Run()
	bridge.AwaitState("streaming")

	// Postgres creates this file whenever it saves the slot, which it does after a record of the running transactions.
	obstacle := filepath.Join(pg.DataDir(), "pg_replslot", "walferry_"+s.name, "state.tmp")
	s.Check(os.WriteFile(obstacle, nil, 0o600))
	s.write("during")
	s.Exec("SELECT pg_log_standby_snapshot()")
	bridge.AwaitOutput("58P02")
	s.Check(os.RemoveAll(obstacle))
	bridge.AwaitState("streaming")
	s.write("after")
	s.await("during")
	s.await("after")
	bridge.Stop()
}
