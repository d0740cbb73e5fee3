package integration

import (
	"context"
	"errors"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/checkpoint"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/ops/replay"
	"github.com/walferry/walferry/internal/testkit/servers"
)

// printsAll runs a command of the world that must succeed and print all parts.
func (w *world) printsAll(command string, parts ...string) (stdout string) {
	w.t.Helper()
	stdout, _ = walferry(w.t, append(strings.Fields(command), "-c", w.configFile(""))...).exit(0)
	for _, part := range parts {
		if !strings.Contains(stdout, part) {
			w.t.Errorf("walferry %s does not print %q:\n%s", command, part, stdout)
		}
	}
	return stdout
}

func TestACheckpointSavedRightAfterInitReplays(t *testing.T) {
	onOldestAndNewestPostgres(t, func(t *testing.T, admin string) {
		for _, way := range []string{"init", "init --backfill", "retain is added later"} {
			w := bareWorld(t, admin, "", nil)
			t.Cleanup(func() { w.dropSlot(w.prefix + "_retain") })
			if !strings.HasPrefix(way, "init") {
				way = "init"
				w.printsAll(way, "no WAL is kept for replays")
			}
			w.cfg.Databases[0].Retain = config.Retain{MaxBytes: 1 << 30, MaxAge: 24 * time.Hour}
			w.printsAll(way, "reaches back 24h or 1GiB of WAL", "one more slot, and up to about 1GiB of disk")
			if w.query("SELECT coalesce(to_jsonb(s)->>'failover', 'true') FROM pg_replication_slots s WHERE slot_name = $1", w.prefix+"_retain") != "true" {
				t.Error("the retention slot is not synchronized to standbys")
			}
			w.printsAll("checkpoint save start")
			w.orders(2)
			w.drainAll()
			w.printsAll("replay --from start", "replayed 2 events")
		}
	})
}

func TestInitWarnsOfWhatHindersAReplay(t *testing.T) {
	pg := ownPostgres(t, "18", servers.PostgresOptions{Settings: map[string]string{"max_replication_slots": "3", "max_slot_wal_keep_size": "512MB"}})
	w := bareWorld(t, pg.DSN("postgres"), "", retaining)
	w.exec("SELECT pg_create_physical_replication_slot('a'), pg_create_physical_replication_slot('b')")
	w.printsAll("init", "wrote the first checkpoint", "warning: no WAL is kept for replays, because there is no spare slot")
	w.dropSlot("a")
	w.printsAll("init", "created slot "+w.prefix+"_retain", "warning: there is no spare slot", "warning: max_slot_wal_keep_size is 512 MiB")
	w.dropSlot("b")
	w.cfg.Databases[0].Retain.MaxBytes = 128 << 20
	if stdout := w.printsAll("init", "reaches back 128MiB of WAL"); strings.Contains(stdout, "warning") {
		t.Errorf("got a warning without a cause:\n%s", stdout)
	}
}

// saveWhenIdle saves a checkpoint at the end of WAL.
func (w *world) saveWhenIdle(name string) (saved *checkpoint.Checkpoint) {
	w.t.Helper()
	await(w.t, "a checkpoint at the end of WAL", func() (err error) {
		w.drainAll()
		saved, err = replay.Save(w.t.Context(), w.wiring(), name, true)
		if err == nil && saved.Pos.String() != w.query("SELECT pg_current_wal_insert_lsn()::text") {
			err = errors.New("the server has written more")
		}
		return err
	})
	return saved
}

// mustReplayRows checks the keys of a replay from tables, which begin with key-, and what it says.
func (w *world) mustReplayRows(q replay.Request, want, says string) {
	w.t.Helper()
	var lines, said syncBuffer
	o := replay.Options{Options: w.wiring(), Request: q, Lines: &lines, Say: func(line string) { _, _ = said.Write([]byte(line)) }}
	_, err := replay.FromTable(w.t.Context(), o)
	keys := regexp.MustCompile(`key-\w+`).FindAllString(lines.String(), -1)
	if got := strings.ReplaceAll(strings.Join(keys, " "), "key-", ""); err != nil || got != want || !strings.Contains(said.String(), says) {
		w.t.Errorf("%+v: got %q, %v, and %q; want %q and %q", q, got, err, &said, want, says)
	}
}

func TestReplayFromTableStartsAtACheckpoint(t *testing.T) {
	pg := ownPostgres(t, "18", servers.PostgresOptions{Settings: map[string]string{"autovacuum": "off"}})
	w := newWorld(t, pg.DSN("postgres"), nil)
	connect := func() *pgx.Conn {
		conn, err := pgx.Connect(t.Context(), w.cfg.Databases[0].DSN.Reveal())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = conn.Close(context.Background()) })
		return conn
	}
	w.insert("key-before", "1")
	slow := &world{t: t, conn: connect()}
	slow.exec("BEGIN; SAVEPOINT s")
	slow.insert("key-open", "1")
	saved := w.saveWhenIdle("deploy")
	slow.exec("COMMIT")
	w.insert("key-after", "1")
	w.saveWhenIdle("later")

	const inexact = "No row of the range is left out"
	w.printsAll("replay --from-table --from deploy", "replayed 2 rows", inexact)
	w.mustReplayRows(replay.Request{FromName: "deploy"}, "open after", inexact)
	w.mustReplayRows(replay.Request{FromName: "later"}, "", inexact)
	w.mustReplayRows(replay.Request{FromLSN: saved.Pos + 1}, "open after", inexact)
	w.mustReplayRows(replay.Request{FromTime: saved.Time.Add(time.Minute)}, "open after", inexact) // the clocks may differ by a minute
	w.mustReplayRows(replay.Request{FromTime: saved.Time.Add(-time.Hour)}, "before open after", "all earlier ones may be replayed")
	for _, flag := range []string{"--from=mistyped", "--to-time=1s", "--from-lsn=FF/0"} {
		if stdout, _ := walferry(t, "replay", "--from-table", "--dry-run", flag, "-c", w.configFile("")).exit(1); stdout != "" {
			t.Errorf("%s: got %q before the error", flag, stdout)
		}
	}

	w.exec("ALTER SYSTEM SET track_commit_timestamp = on")
	if err := pg.Restart(t.Context()); err != nil {
		t.Fatal(err)
	}
	w.conn = connect()
	w.insert("key-timed", "1")
	between := time.Now()
	w.insert("key-last", "1")
	w.mustReplayRows(replay.Request{FromTime: between}, "last", "the start is exact")
	w.mustReplayRows(replay.Request{FromName: "deploy", ToTime: between}, "open after timed", inexact)
	w.mustReplayRows(replay.Request{FromTime: saved.Time.Add(-time.Hour)}, "before open after timed last", inexact)
}
