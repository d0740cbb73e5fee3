package world

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/commands/setup"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/table"
	"github.com/walferry/walferry/internal/testkit/servers"
)

// Postgres is the world's side of the server: its slot, its WAL and more connections.
type Postgres struct{ w *World }

func (w *World) Postgres() Postgres { return Postgres{w} }

func RetainsAnHour(c *config.Config) { c.Databases[0].Retain.MaxAge = time.Hour }

// AwaitStandby waits until a standby streams from the world's server, and has everything that is committed by now.
func (pg Postgres) AwaitStandby() {
	pg.w.T.Helper()
	end := pg.WALEnd()
	Await(pg.w.T, "the standby to have everything", func() error {
		if pg.w.Query("SELECT count(*)::text FROM pg_stat_replication WHERE application_name !~ '^walferry' AND replay_lsn >= $1::pg_lsn", end) == "0" {
			return errors.New("it lags")
		}
		return nil
	})
}

// Walsender returns the pid of the backend that serves the world's slot.
func (pg Postgres) Walsender() string {
	pg.w.T.Helper()
	return pg.w.Query("SELECT coalesce(max(active_pid)::text, '') FROM pg_replication_slots WHERE slot_name = $1", pg.w.Prefix)
}

// AwaitNoWalsender waits until the walsender has ended, and so has taken the last status update.
func (pg Postgres) AwaitNoWalsender() {
	pg.w.T.Helper()
	Await(pg.w.T, "the walsender to end", func() error {
		if pid := pg.Walsender(); pid != "" {
			return errors.New("it lives")
		}
		return nil
	})
}

// AwaitWalsender waits for a walsender that is not the one before, and returns its pid.
func (pg Postgres) AwaitWalsender(before string) (pid string) {
	pg.w.T.Helper()
	Await(pg.w.T, "a new walsender", func() error {
		if pid = pg.Walsender(); pid == "" || pid == before {
			return fmt.Errorf("the slot's is %q", pid)
		}
		return nil
	})
	return pid
}

// Disks are the files of a server and a copy of them, which the server runs on in turn.
type Disks struct {
	Pg     *servers.PG
	Worlds []*World
}

// Copy makes the copy while nobody writes.
func (d *Disks) Copy(t *testing.T) {
	t.Helper()
	if err := d.Pg.Stop("fast"); err != nil {
		t.Fatal(err)
	}
	if out, err := exec.CommandContext(t.Context(), "cp", "-a", d.Pg.DataDir(), d.Pg.DataDir()+".copy").CombinedOutput(); err != nil {
		t.Fatalf("copy the server's files: %v: %s", err, out)
	}
	d.Start(t)
}

// Swap goes on with the other files.
func (d *Disks) Swap(t *testing.T) {
	t.Helper()
	data := d.Pg.DataDir()
	err := errors.Join(d.Pg.Stop("fast"), os.Rename(data, data+".swap"), os.Rename(data+".copy", data), os.Rename(data+".swap", data+".copy"))
	if err != nil {
		t.Fatal(err)
	}
	d.Start(t)
}

func (d *Disks) Start(t *testing.T) {
	t.Helper()
	if err := d.Pg.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	for _, w := range d.Worlds {
		w.Postgres().Reconnect()
	}
}

const OutboxTable = "CREATE TABLE outbox (id uuid PRIMARY KEY DEFAULT gen_random_uuid(), aggregatetype text, aggregateid text, type text, payload jsonb)"

// OwnPostgres starts a server for one test, which may set it up as it likes.
func OwnPostgres(t *testing.T, version string, opts servers.PostgresOptions) *servers.PG {
	t.Helper()
	pg, err := servers.Postgres(context.Background(), version, opts)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("log of Postgres:\n%s", pg.Log())
		}
		if err := pg.Close(); err != nil {
			t.Error(err)
		}
	})
	return pg
}

// PhysicalSlot is that of every standby.
const PhysicalSlot = "standby"

// Hosts returns the DSN of whichever of the servers takes writes.
func Hosts(list ...*servers.PG) string {
	var addrs []string
	for _, pg := range list {
		addrs = append(addrs, fmt.Sprintf("127.0.0.1:%d", pg.Port()))
	}
	return fmt.Sprintf("postgres://postgres@%s/postgres?sslmode=disable&target_session_attrs=read-write", strings.Join(addrs, ","))
}

// PartitionedWorld has an outbox that is partitioned by n, with partitions for n < 10 and n < 20.
func PartitionedWorld(t *testing.T, admin string) *World {
	t.Helper()
	w := Bare(t, admin, "", nil)
	w.Exec(`CREATE TABLE outbox (id uuid NOT NULL DEFAULT gen_random_uuid(), n int NOT NULL,
		aggregatetype text NOT NULL, aggregateid text NOT NULL, type text, payload jsonb) PARTITION BY RANGE (n)`)
	w.Exec("CREATE TABLE outbox_0 PARTITION OF outbox FOR VALUES FROM (0) TO (10)")
	w.Exec("CREATE TABLE outbox_1 PARTITION OF outbox FOR VALUES FROM (10) TO (20)")
	w.Setup()
	return w
}

// Numbered inserts rows with the numbers from first to last, in that order.
func (w *World) Numbered(table string, first, last int) []Content {
	w.T.Helper()
	return w.Emit(`INSERT INTO `+table+` (n, aggregatetype, aggregateid, type, payload)
		SELECT n, 'order', 'key ' || n, 'T', jsonb_build_object('n', n) FROM generate_series($1::int, $2::int) n`+Returning, first, last)
}

// As makes the bridge connect as a role.
func (w *World) As(role string) {
	db := &w.Cfg.Databases[0]
	db.DSN = config.Secret(strings.Replace(string(db.DSN), "user=postgres", "user="+role, 1))
}

// SetupError returns the error of `walferry init`.
func (cmds Commands) SetupError() *bridge.Error {
	cmds.w.T.Helper()
	return AsError(cmds.w.T, setup.Run(cmds.w.T.Context(), cmds.w.Open(), func(string) {}))
}

// LoseSlot writes WAL until the server has thrown away what the slot needs.
func (pg Postgres) LoseSlot() {
	pg.w.T.Helper()
	Await(pg.w.T, "the slot to be lost", func() error {
		pg.w.Exec("INSERT INTO filler SELECT n, repeat('x', 500) FROM generate_series(1, 5000) n")
		pg.w.Exec("CHECKPOINT")
		if status := pg.w.Query("SELECT wal_status FROM pg_replication_slots WHERE slot_name = $1", pg.w.Prefix); status != "lost" {
			return fmt.Errorf("wal_status is %s", status)
		}
		return nil
	})
}

// StateInPostgres makes a world's bridges write to a file, with their state in the world's database.
func StateInPostgres(t *testing.T) func(*config.Config) {
	return func(cfg *config.Config) {
		ToFile(t)(cfg)
		cfg.State.Store, cfg.Checkpoint.Interval = config.StorePostgres, 100*time.Millisecond
	}
}

// FillDisk makes each write to the state fail as on a full disk. A real one would need a file system of its own, and so root.
func (pg Postgres) FillDisk() (free func()) {
	pg.w.Exec(`CREATE FUNCTION full_disk() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE disk_full; END $$`)
	for _, table := range []string{"writers", "checkpoints", "dead_letters"} {
		pg.w.Exec("CREATE TRIGGER full_disk BEFORE INSERT OR UPDATE ON walferry_state." + table + " EXECUTE FUNCTION full_disk()")
	}
	return func() {
		pg.w.Exec("CREATE OR REPLACE FUNCTION full_disk() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RETURN NULL; END $$")
	}
}

// Snapshot opens a snapshot of the world's tables.
func (pg Postgres) Snapshot(exported string) *table.Snapshot {
	pg.w.T.Helper()
	cfg, err := pg.w.Open().PG.AllHosts()
	if err != nil {
		pg.w.T.Fatal(err)
	}
	s, err := table.Open(pg.w.T.Context(), cfg, exported)
	if err != nil {
		pg.w.T.Fatal(err)
	}
	pg.w.T.Cleanup(func() { s.Close(pg.w.T.Context()) })
	return s
}

// Querying returns the query of the i-th outbox table.
func (pg Postgres) Querying(i int) table.Query {
	return table.Query{Table: pg.w.Wiring().Table(pg.w.Cfg.Databases[0].Outbox[i]), Source: i}
}

// Windows1252 are the options of a database that takes characters which have no UTF-8 form, chr(129) for one. Postgres cannot send a
// row that has one.
const Windows1252 = "ENCODING 'WIN1252' TEMPLATE template0 LC_COLLATE 'C' LC_CTYPE 'C'"

// Outboxes makes the world's configuration have tables outbox_0 to outbox_<n-1>.
func Outboxes(n int) func(*config.Config) {
	return func(c *config.Config) {
		template := c.Databases[0].Outbox[0]
		c.Databases[0].Outbox = nil
		for i := range n {
			template.Table = fmt.Sprintf("public.outbox_%d", i)
			c.Databases[0].Outbox = append(c.Databases[0].Outbox, template)
		}
	}
}
