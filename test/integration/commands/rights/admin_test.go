package rights

import (
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

func TestEachCommandWarnsOfAnAdministratorWithoutTLS(t *testing.T) {
	t.Parallel()
	const warning = "warning: the administrator's DSN may connect to another host without TLS"
	s := site.On(t, site.Postgres(t, servers.PostgresOptions{}))
	d := &site.Deployment{Site: s, Source: site.WAL, Broker: brokers.Webhook(s)}
	d.Use()
	s.Do(0, "init --admin-dsn "+s.DSN)
	if strings.Contains(s.Said(), warning) {
		t.Error("got a warning for a loopback address")
	}
	remote := strings.Replace(s.DSN, "127.0.0.1", "0.0.0.0", 1) // the same server, but no loopback address
	warns := func(command string) {
		t.Helper()
		p := s.Start(append(strings.Fields(command), "--admin-dsn", remote)...)
		p.Exit(0)
		if got := strings.Count(p.Stderr(), warning); got != 1 {
			t.Errorf("%s: got %d warnings on standard error, want 1", command, got)
		}
	}
	warns("init --json")
	s.Exec("SELECT pg_drop_replication_slot($1)", s.Name)
	warns("repair --yes")
	bridge := s.Run()
	bridge.AwaitState("streaming")
	warns("prune --keep 1h")
	bridge.Stop()
	warns("drop --yes")
}
