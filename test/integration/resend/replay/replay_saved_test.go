package replay

import (
	"context"
	"errors"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/commands/replay"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
	"github.com/walferry/walferry/internal/testkit/world"
)

// printsAll runs a command of the world that must succeed and print all parts.
func printsAll(w *world.World, command string, parts ...string) (stdout string) {
	w.T.Helper()
	stdout, _ = world.Walferry(w.T, append(strings.Fields(command), "-c", w.ConfigFile(""))...).Exit(0)
	for _, part := range parts {
		if !strings.Contains(stdout, part) {
			w.T.Errorf("walferry %s does not print %q:\n%s", command, part, stdout)
		}
	}
	return stdout
}

func TestACheckpointSavedRightAfterInitReplays(t *testing.T) {
	world.Parallel(t)
	world.OnOldestAndNewestPostgres(t, func(t *testing.T, admin string) {
		for _, way := range []string{"init", "init --backfill", "retain is added later"} {
			w := world.Bare(t, admin, "", nil)
			t.Cleanup(func() { w.Postgres().DropSlot(w.Prefix + "_retain") })
			if !strings.HasPrefix(way, "init") {
				way = "init"
				printsAll(w, way+" --json", "no WAL is kept for replays")
				w.Commands().DoctorSays("no WAL is kept for replays")
			}
			w.Cfg.Databases[0].Retain = config.Retain{MaxBytes: 1 << 30, MaxAge: 24 * time.Hour}
			printsAll(w, way+" --json", "reaches back 24h or 1GiB of WAL", "one more slot, and up to 1.1 GiB of disk plus the WAL of about 20 seconds")
			if w.Query("SELECT coalesce(to_jsonb(s)->>'failover', 'true') FROM pg_replication_slots s WHERE slot_name = $1", w.Prefix+"_retain") != "true" {
				t.Error("the retention slot is not synchronized to standbys")
			}
			printsAll(w, "checkpoint save start")
			w.Orders(2)
			w.DrainAll()
			printsAll(w, "replay --from start", "replayed 2 events")
		}
	})
}

func TestInitWarnsOfWhatHindersAReplay(t *testing.T) {
	world.Parallel(t)
	pg := world.OwnPostgres(t, "18", servers.PostgresOptions{Settings: map[string]string{"max_replication_slots": "3", "max_slot_wal_keep_size": "512MB"}})
	w := world.Bare(t, pg.DSN("postgres"), "", world.Retaining)
	w.Exec("SELECT pg_create_physical_replication_slot('a'), pg_create_physical_replication_slot('b')")
	printsAll(w, "init --json", "wrote the first checkpoint", "warning: no WAL is kept for replays, because there is no spare slot")
	w.Postgres().DropSlot("a")
	printsAll(w, "init", "created slot "+w.Prefix+"_retain", "warning: there is no spare slot", "warning: max_slot_wal_keep_size is 512 MiB")
	w.Postgres().DropSlot("b")
	w.Cfg.Databases[0].Retain.MaxBytes = 128 << 20
	if stdout := printsAll(w, "init --json", "reaches back 128MiB of WAL"); strings.Contains(stdout, "warning") {
		t.Errorf("got a warning without a cause:\n%s", stdout)
	}
}

// saveWhenIdle saves a checkpoint at the end of WAL.
func saveWhenIdle(w *world.World, name string) (saved *checkpoint.Checkpoint) {
	w.T.Helper()
	world.Await(w.T, "a checkpoint at the end of WAL", func() (err error) {
		w.DrainAll()
		saved, err = replay.Save(w.T.Context(), w.Open(), name, true)
		if err == nil && saved.Pos.String() != w.Query("SELECT pg_current_wal_insert_lsn()::text") {
			err = errors.New("the server has written more")
		}
		return err
	})
	return saved
}

// mustReplayRows checks the keys of a replay from tables, which begin with key-, and what it says.
func mustReplayRows(w *world.World, q replay.Request, want, says string) {
	w.T.Helper()
	var lines, said site.Transcript
	o := replay.Options{DB: w.Open(), Request: q, Lines: &lines, Say: func(line string) { _, _ = said.Write([]byte(line)) }}
	_, err := replay.FromTable(w.T.Context(), o)
	keys := regexp.MustCompile(`key-\w+`).FindAllString(lines.String(), -1)
	if got := strings.ReplaceAll(strings.Join(keys, " "), "key-", ""); err != nil || got != want || !strings.Contains(said.String(), says) {
		w.T.Errorf("%+v: got %q, %v, and %q; want %q and %q", q, got, err, &said, want, says)
	}
}

func TestReplayFromTableStartsAtACheckpoint(t *testing.T) {
	world.Parallel(t)
	pg := world.OwnPostgres(t, "18", servers.PostgresOptions{Settings: map[string]string{"autovacuum": "off"}})
	w := world.New(t, pg.DSN("postgres"), nil)
	connect := func() *pgx.Conn {
		conn, err := pgx.Connect(t.Context(), w.Cfg.Databases[0].DSN.Reveal())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = conn.Close(context.Background()) })
		return conn
	}
	w.Insert("key-before", "1")
	slow := &world.World{T: t, Conn: connect()}
	slow.Exec("BEGIN; SAVEPOINT s")
	slow.Insert("key-open", "1")
	saved := saveWhenIdle(w, "deploy")
	slow.Exec("COMMIT")
	w.Insert("key-after", "1")
	saveWhenIdle(w, "later")

	const inexact = "may be extra"
	printsAll(w, "replay --from-table --from deploy", "replayed 2 rows", inexact)
	mustReplayRows(w, replay.Request{FromName: "deploy"}, "open after", inexact)
	mustReplayRows(w, replay.Request{FromName: "later"}, "", "by the checkpoint of")
	mustReplayRows(w, replay.Request{FromLSN: saved.Pos + 1}, "open after", inexact)
	mustReplayRows(w, replay.Request{FromTime: saved.Time.Add(time.Minute)}, "open after", inexact) // the clocks may differ by a minute
	mustReplayRows(w, replay.Request{FromTime: saved.Time.Add(-time.Hour)}, "before open after", "by the age of rows")
	for _, flag := range []string{"--from=mistyped", "--from-lsn=FF/0"} {
		if stdout, _ := world.Walferry(t, "replay", "--from-table", "--dry-run", flag, "-c", w.ConfigFile("")).Exit(1); stdout != "" {
			t.Errorf("%s: got %q before the error", flag, stdout)
		}
	}

	w.Exec("ALTER SYSTEM SET track_commit_timestamp = on")
	if err := pg.Restart(t.Context()); err != nil {
		t.Fatal(err)
	}
	w.Conn = connect()
	w.Insert("key-timed", "1")
	between := time.Now()
	w.Insert("key-last", "1")
	mustReplayRows(w, replay.Request{FromTime: between}, "last", "the start is exact")
	mustReplayRows(w, replay.Request{FromName: "deploy", ToTime: between}, "open after timed", inexact)
	mustReplayRows(w, replay.Request{FromTime: saved.Time.Add(-time.Hour)}, "before open after timed last", "by the age of rows")
}
