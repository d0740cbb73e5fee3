package recovery

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/commands/recovery"
	"github.com/walferry/walferry/internal/commands/replay"
	"github.com/walferry/walferry/internal/commands/setup"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/testkit/world"
)

// successorOf returns a world on another cluster with the names, the slot and the topics of the first one.
func successorOf(w *world.World, admin string) *world.World {
	w.T.Helper()
	other := world.Bare(w.T, admin, "", func(c *config.Config) {
		dsn := c.Databases[0].DSN
		*c = *w.Cfg
		c.Databases = append([]config.Database(nil), w.Cfg.Databases...)
		c.Databases[0].DSN = dsn
	})
	w.T.Cleanup(func() { other.Postgres().DropSlot(w.Prefix) })
	return other
}

// Staging and production with the same names on the same brokers: `init` refuses the second, and the first goes on.
func TestTwoClustersOfOneName(t *testing.T) {
	world.Parallel(t)
	production := world.New(t, world.Newest(t), nil)
	want := production.Order("k", "1")
	running := production.Run("")
	production.AwaitCaughtUp()
	staging := successorOf(production, world.Oldest(t))
	for _, backfill := range []bool{false, true} {
		_, err := staging.Commands().TryInit(false)
		if backfill {
			_, err = staging.Commands().Recovering(t.Context(), setup.Backfill, nil)
		}
		world.MustSay(t, world.AsError(t, err), bridge.Gap, "the checkpoint is of the cluster with system identifier", "`name` or a `checkpoint.topic` of its own", "walferry init")
	}
	if n := staging.Query("SELECT count(*)::text FROM pg_publication"); n != "0" {
		t.Errorf("init has made %s publications before it refused", n)
	}
	staging.MustStop(bridge.Fatal, "publication")
	staging.Cfg.Databases[0].Name = "staging"
	staging.Cfg.Databases[0].Outbox[0].Topic = "staging." + staging.Cfg.Databases[0].Outbox[0].Topic
	staging.Commands().Init()
	staging.Order("k", `"of staging"`)
	staging.DrainAll()
	want = world.Concat(want, production.Order("k", "2"))
	production.AwaitCaughtUp()
	running.Drain()
	if n := running.Bridge.Status().Sessions; n != 1 {
		t.Errorf("production had %d sessions, want 1", n)
	}
	production.MustPublish("order", want)
}

// movedTable has the columns of the table that `walferry init` creates.
const movedTable = world.OutboxTable + "; ALTER TABLE outbox ADD walferry_order timestamptz DEFAULT clock_timestamp()"

// dumpAndRestore does what pg_dump and psql do: all rows have one transaction ID then.
func dumpAndRestore(from, to *world.World) {
	to.T.Helper()
	var dump bytes.Buffer
	if _, err := from.Conn.PgConn().CopyTo(to.T.Context(), &dump, "COPY outbox TO STDOUT"); err != nil {
		to.T.Fatal(err)
	}
	to.Exec(movedTable)
	if _, err := to.Conn.PgConn().CopyFrom(to.T.Context(), &dump, "COPY outbox FROM STDIN"); err != nil {
		to.T.Fatal(err)
	}
}

// Whoever accepts the gap on the new server, for all was published before, can still change their mind.
func TestMovingWithoutABackfill(t *testing.T) {
	world.Parallel(t)
	from := world.New(t, world.Oldest(t), nil)
	published := from.Order("a", "1")
	from.DrainAll()
	missing := from.Order("a", "2")
	to := successorOf(from, world.Newest(t))
	dumpAndRestore(from, to)
	if _, err := to.Commands().TryInit(true); err != nil {
		t.Fatal(err)
	}
	late := to.Order("k", `"late"`)
	to.DrainAll()
	p, err := replay.ReadPositions(t.Context(), to.Open())
	if err != nil || len(p.Saved) != 1 {
		t.Fatalf("saved checkpoints: %+v, %v, want that of the other server", p, err)
	}
	r, err := to.Commands().Recovering(t.Context(), recovery.Run, func(o *recovery.Options) { o.From = p.Saved[0].Name })
	if err != nil {
		t.Fatal(err)
	}
	r.MustSend(t, missing)
	from.MustPublish("order", world.Concat(published, late, missing))
}

// A database that goes on on another server: whatever was not published there is published here, once, and nothing else.
func TestMovingToAnotherServer(t *testing.T) {
	world.Parallel(t)
	for name, move := range map[string]func(from, to *world.World){
		"dump and restore": dumpAndRestore,
		"logical replication": func(from, to *world.World) {
			to.Exec(movedTable)
			from.Exec("CREATE PUBLICATION blue FOR TABLE outbox")
			to.Exec("CREATE SUBSCRIPTION " + to.Prefix + " CONNECTION '" + from.DSN() + "' PUBLICATION blue")
			world.Await(t, "the rows to be there", func() error {
				if got, want := to.Query("SELECT count(*)::text FROM outbox"), from.Query("SELECT count(*)::text FROM outbox"); got != want {
					return errors.New(got + " of " + want)
				}
				return nil
			})
			to.Exec("DROP SUBSCRIPTION " + to.Prefix)
		},
		// pg_upgrade brings the slots of Postgres 17 along; or somebody has made it, as soon as there were rows.
		"with the slot": func(from, to *world.World) {
			to.Exec(world.OutboxTable)
			for _, e := range from.Emit("SELECT id::text, aggregateid, payload::text FROM outbox") {
				to.Exec("INSERT INTO outbox VALUES ($1, 'order', $2, 'T', $3)", e.ID, e.Key, e.Value)
			}
			to.Exec("CREATE PUBLICATION walferry FOR TABLE outbox WITH (publish = 'insert')")
			to.Exec("SELECT pg_create_logical_replication_slot($1, 'pgoutput')", from.Prefix)
		},
	} {
		t.Run(name, func(t *testing.T) {
			from := world.New(t, world.Oldest(t), nil)
			published := world.Concat(from.Order("a", "1"), from.Order("b", "2"))
			from.DrainAll()
			missing := world.Concat(from.Order("a", "3"), from.Order("b", "4"), from.Order("a", "5"))
			to := successorOf(from, world.Newest(t))
			move(from, to)
			if _, err := to.Commands().TryInit(false); !strings.Contains(fmt.Sprint(err), "walferry init --backfill --accept-gap") {
				t.Errorf("%v: it does not name the way out", err)
			}
			moved, err := to.Commands().Recovering(t.Context(), setup.Backfill, func(o *recovery.Options) { o.DB.AcceptGap = true })
			if err != nil {
				t.Fatal(err)
			}
			moved.MustSend(t, missing)
			late := to.Order("k", `"late"`)
			to.DrainAll()
			from.MustPublish("order", world.Concat(published, missing, late))
		})
	}
}

// Rows that a subscription brings, or that are moved under a replication origin, are no events with skip_replicated.
func TestSkipReplicated(t *testing.T) {
	world.Parallel(t)
	from := world.New(t, world.Oldest(t), nil)
	skips := func(c *config.Config) { c.Databases[0].SkipReplicated = true }
	to := world.New(t, world.Newest(t), skips)
	from.Exec("CREATE PUBLICATION blue FOR TABLE outbox")
	brought := from.Order("k", `"before"`)
	to.Exec("CREATE SUBSCRIPTION " + to.Prefix + " CONNECTION '" + from.DSN() + "' PUBLICATION blue")
	arrives := func(want string) {
		t.Helper()
		world.Await(t, "the rows to be there", func() error {
			if got := to.Query("SELECT count(*)::text FROM outbox"); got != want {
				return errors.New(got + " of " + want)
			}
			return nil
		})
	}
	arrives("1") // copied
	brought = world.Concat(brought, from.Order("k", `"later"`))
	arrives("2") // applied
	to.Exec("DROP SUBSCRIPTION " + to.Prefix)
	want := to.Order("k", `"of this server"`)
	to.Exec("SELECT pg_replication_origin_create('housekeeping_" + to.Prefix + "')")
	to.Exec("SELECT pg_replication_origin_session_setup('housekeeping_" + to.Prefix + "')")
	to.Exec("WITH moved AS (DELETE FROM outbox RETURNING *) INSERT INTO outbox SELECT * FROM moved")
	to.Exec("SELECT pg_replication_origin_session_reset()")
	to.Exec("SELECT pg_replication_origin_drop('housekeeping_" + to.Prefix + "')")
	to.DrainAll()
	to.MustPublish("order", want)

	from.Cfg.Databases[0].SkipReplicated = true
	from.MustStop(bridge.Fatal, "needs Postgres 16")
	from.Cfg.Databases[0].SkipReplicated = false
	from.DrainAll()
	from.MustPublish("order", brought)
}

// Rows go from one partition to another without a second event: they are written to a table that is not published yet.
func TestRowsMoveToANewPartition(t *testing.T) {
	world.Parallel(t)
	for _, admin := range []string{world.Oldest(t), world.Newest(t)} {
		w := world.PartitionedWorld(t, admin)
		w.Exec("CREATE TABLE outbox_rest PARTITION OF outbox DEFAULT")
		want := w.Numbered("outbox", 15, 29)
		w.DrainAll()
		w.Exec("CREATE TABLE outbox_2 (LIKE outbox INCLUDING ALL)")
		tx, err := w.Conn.Begin(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		for _, sql := range []string{
			"WITH moved AS (DELETE FROM outbox_rest WHERE n >= 20 AND n < 30 RETURNING *) INSERT INTO outbox_2 SELECT * FROM moved",
			"ALTER TABLE outbox ATTACH PARTITION outbox_2 FOR VALUES FROM (20) TO (30)",
			"ALTER PUBLICATION walferry ADD TABLE outbox_2", // or Postgres 14 leaves out what comes next: it remembers that it was not published
		} {
			if _, err := tx.Exec(t.Context(), sql); err != nil {
				t.Fatalf("%s: %v", sql, err)
			}
		}
		if err := tx.Commit(t.Context()); err != nil {
			t.Fatal(err)
		}
		late := w.Numbered("outbox", 20, 20)
		w.DrainAll()
		w.MustPublish("order", world.Concat(want, late))
	}
}
