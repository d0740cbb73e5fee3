//go:build faults

package faults

import (
	"fmt"
	"time"

	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/commands/replay"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/world"
)

// manyTables is a schema for each tenant.
func manyTables(f *faultRun) {
	const tables = 2000
	for _, version := range []string{"14", "18"} {
		w := world.Bare(f.T, world.OwnPostgres(f.T, version, servers.PostgresOptions{}).DSN("postgres"), "", func(c *config.Config) {
			first := c.Databases[0].Outbox[0]
			c.Databases[0].Outbox = nil
			for i := range tables {
				first.Table = fmt.Sprintf("t%d.outbox", i)
				c.Databases[0].Outbox = append(c.Databases[0].Outbox, first)
			}
		})
		w.Exec(fmt.Sprintf("DO $$ BEGIN FOR i IN 0..%d LOOP EXECUTE 'CREATE SCHEMA t' || i; END LOOP; END $$", tables-1))
		began := time.Now()
		w.Setup()
		created := time.Now()
		r := w.Run("")
		r.AwaitState(monitor.Streaming)
		streaming := time.Now()
		want := w.Emit(`INSERT INTO t1234.outbox (aggregatetype, aggregateid, type, payload) VALUES ('order', 'k', 'T', '1')` + world.Returning)
		w.AwaitCaughtUp()
		w.Exec("ALTER PUBLICATION walferry DROP TABLE t1999.outbox")
		dropped := time.Now()
		r.MustStop(bridge.Fatal, `does not contain table "t1999"."outbox"`)
		w.MustPublish("order", want)
		f.note("Postgres %s: init %s, start %s, noticed after %s", version, short(created.Sub(began)), short(streaming.Sub(created)), short(time.Since(dropped)))
		if took := streaming.Sub(created); took > 10*time.Second {
			f.Errorf("it takes %s to start with %d tables", took, tables)
		}
	}
}

// lockedTable wants who holds the lock to be named, instead of a wait without a word.
func lockedTable(f *faultRun) {
	w := world.PartitionedWorld(f.T, world.Newest(f.T))
	lock := w.Postgres().Another()
	w.Postgres().On(lock, "BEGIN", "LOCK TABLE ONLY outbox_1 IN ACCESS EXCLUSIVE MODE")
	_, err := replay.FromTable(f.Context(), replay.Options{DB: w.Open(), Target: replay.Target{Prefix: "replay."}, Say: func(string) {}})
	pid := fmt.Sprintf("is locked by pid %d", lock.PgConn().PID())
	world.MustSay(f.T, world.AsError(f.T, err), bridge.Fatal, pid)

	w.Cfg.Databases[0].Slot += "_2" // its init looks for rows that the new slot would not send
	w.Cfg.Databases[0].Name = "another"
	world.MustExit(f.T, bridge.Fatal.ExitCode(), []string{"init", "--config", w.ConfigFile("")}, pid)
}
