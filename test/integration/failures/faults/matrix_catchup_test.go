//go:build faults

package faults

import (
	"errors"
	"time"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/world"
)

// killPostgresInCatchUp kills the server with its readers.
func killPostgresInCatchUp(f *faultRun) {
	pg := world.OwnPostgres(f.T, "18", servers.PostgresOptions{})
	w := world.New(f.T, pg.DSN("postgres"), nil)
	f.strikeCatchUps(w, func() (mend func()) {
		if err := pg.Kill(); err != nil {
			f.Fatal(err)
		}
		return func() {
			f.start(pg)
			w.Postgres().Reconnect()
		}
	})
}

// killKafkaInCatchUp kills the only broker while readers have ranges to deliver.
func killKafkaInCatchUp(f *faultRun) {
	broker, pg := world.BreakableKafka(f.T), world.OwnPostgres(f.T, "18", servers.PostgresOptions{})
	w := world.New(f.T, pg.DSN("postgres"), world.On(broker.Addr()))
	f.strikeCatchUps(w, func() (mend func()) { return world.Outage(f.T, broker) })
}

// strikeCatchUps starts a bridge before a backlog and strikes, until that has twice happened in the middle of a catch-up.
func (f *faultRun) strikeCatchUps(w *world.World, strike func() (mend func())) {
	w.Cfg.Databases[0].CatchUp = config.CatchUp{Mode: "auto", Readers: 2, After: 256 << 10}
	w.Exec("CREATE TABLE padding (filler text)")
	l := f.load(w)
	for round, hits := 1, 0; ; round++ {
		writeBacklog(w, l)
		c := w.Daemon("")
		world.Await(f.T, "a catch-up", func() error {
			if len(c.LogLines("catching up")) == 0 {
				return errors.New(c.Stderr())
			}
			return nil
		})
		<-time.After(time.Duration(f.random.IntN(50)) * time.Millisecond) // an idle machine needs only a few times as long for all of it
		mend := strike()
		if len(c.LogLines("caught up")) == 0 {
			hits++
		}
		mend()
		f.recovered(w, time.Now(), w.Postgres().InsertLSN())
		if hits == 2 {
			f.note("%d of %d strikes in a catch-up", hits, round)
			break
		}
		if round == 20 {
			f.Fatalf("only %d of %d strikes were in a catch-up", hits, round)
		}
		c.Terminate()
	}
	f.verify(l)
	world.Await(f.T, "the copies of the slot to go", func() error {
		if left := w.Query("SELECT count(*)::text FROM pg_replication_slots WHERE slot_name LIKE 'walferry_catch_up%'"); left != "0" {
			return errors.New(left + " are left")
		}
		return nil
	})
}

// writeBacklog puts three legs of WAL, with restart points, among the events of the load.
func writeBacklog(w *world.World, l *world.Load) {
	for range 50 {
		l.More(4)
		for range 5 {
			w.Exec("INSERT INTO padding SELECT repeat('x', 1000) FROM generate_series(1, 45)")
			w.Exec("SELECT pg_log_standby_snapshot()")
		}
	}
}
