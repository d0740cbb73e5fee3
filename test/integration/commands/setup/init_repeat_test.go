package setup

import (
	"testing"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
	"github.com/walferry/walferry/internal/testkit/world"
)

// withOlderRow returns a deployment that is not set up, and whose table has the event a1.
func withOlderRow(t *testing.T, source site.Source) *site.Deployment {
	s := site.New(t)
	d := &site.Deployment{Site: s, Source: source, Broker: brokers.JetStream(s)}
	d.SetUp()
	d.Do(0, "drop --yes")
	d.Write("a1")
	return d
}

func TestInitIfNewCanBeRepeated(t *testing.T) {
	world.Parallel(t)
	for name, c := range map[string]struct {
		source     site.Source
		flag, want string
	}{
		"backfill":                  {site.WAL, "--backfill", "a1 a2 a3"},
		"no backfill":               {site.WAL, "--no-backfill", "a2 a3"},
		"no backfill, with polling": {site.Polling, "--no-backfill", "a2 a3"},
	} {
		t.Run(name, func(t *testing.T) {
			d := withOlderRow(t, c.source)
			command := "init --if-new " + c.flag
			d.Do(0, command)
			d.Write("a2")
			d.Do(0, command)
			d.Run().AwaitState("streaming")
			d.Do(0, command)
			d.Write("a3")
			d.Expect(c.want)
		})
	}
}

func TestInitIfNewDoesNotHideALostSlot(t *testing.T) {
	world.Parallel(t)
	d := withOlderRow(t, site.WAL)
	d.Do(0, "init --if-new --backfill")
	d.Do(1, "init --backfill", "exists already")
	d.Exec("SELECT pg_drop_replication_slot($1)", d.Name)
	d.Do(67, "init --if-new --backfill", "the slot does not exist any more")
}

func TestInitWaitsForPostgres(t *testing.T) {
	world.Parallel(t)
	pg := site.Postgres(t, servers.PostgresOptions{})
	s := site.On(t, pg)
	s.Configure("databases: [{name: shop, dsn: '$DSN', slot: $NAME, publication: p, outbox: [{table: outbox}]}]\nsink: {file: events}")
	s.Check(pg.Kill())
	init := s.Start("init")
	init.AwaitOutput("refused")
	s.Check(pg.Start(t.Context()))
	init.Exit(0, "waits for Postgres", "created slot")
}
