package replay

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/world"
)

const replacedSlot = "replaced the retention slot"

// retainer is a world with a server of its own, whose retention slot is several WAL segments before the slot of the events.
type retainer struct {
	*world.World
	pg   *servers.PG
	slot string
}

func newRetainer(t *testing.T, version string) retainer {
	pg := world.OwnPostgres(t, version, servers.PostgresOptions{InitArgs: []string{"--wal-segsize=1"}})
	w := world.Retained(t, pg.DSN("postgres"), func(c *config.Config) { c.Checkpoint.Interval = 100 * time.Millisecond })
	r := retainer{w, pg, w.Prefix + "_retain"}
	r.do(0, "checkpoint save before")
	leader := r.lead()
	r.moveOn()
	leader.Drain()
	return r
}

func eachRetainer(t *testing.T, test func(*testing.T, retainer)) {
	world.Parallel(t)
	for _, version := range []string{"15", "18"} {
		t.Run(version, func(t *testing.T) { test(t, newRetainer(t, version)) })
	}
}

func (r retainer) do(code int, line string, parts ...string) string {
	r.T.Helper()
	stdout, stderr := world.Walferry(r.T, append(strings.Fields(line), "--config", r.ConfigFile(""))...).Exit(code)
	for _, part := range parts {
		if !strings.Contains(stdout+stderr, part) {
			r.T.Errorf("walferry %s: want %q in:\n%s%s", line, part, stdout, stderr)
		}
	}
	return stdout + stderr
}

// lead starts a bridge that checks the retention slot ten times a second.
func (r retainer) lead() *world.Running {
	o := r.Options("", zerolog.InfoLevel)
	o.RetainEvery = 100 * time.Millisecond
	leader := r.Start(o)
	leader.AwaitState(monitor.Streaming)
	return leader
}

func (r retainer) column(slot, expression string) string {
	return r.Query("SELECT ("+expression+")::text FROM pg_replication_slots s WHERE slot_name = $1", slot)
}

// moveOn publishes events until only the retention slot needs its first two segments.
func (r retainer) moveOn() {
	passed := fmt.Sprintf("restart_lsn - '%s' > 2 * 1024 * 1024", r.column(r.slot, "restart_lsn"))
	world.Await(r.T, "the slot of the events to move on", func() error {
		r.Exec("SELECT pg_switch_wal()")
		r.Exec("CHECKPOINT")
		r.Order("k", "1")
		r.AwaitCaughtUp()
		if r.column(r.Prefix, passed) != "true" {
			return errors.New("it still needs them")
		}
		return nil
	})
}

// removeSegment deletes a WAL file of the retention slot, of which 0 is the oldest. Postgres does not invalidate the slot for that.
func (r retainer) removeSegment(n int) {
	name := r.column(r.slot, fmt.Sprintf("pg_walfile_name(restart_lsn + 1 + %d)", n<<20))
	if err := os.Remove(filepath.Join(r.pg.DataDir(), "pg_wal", name)); err != nil {
		r.T.Fatal(err)
	}
}

// awaitProblem waits for a problem of the retention slot that contains want, or for none if want is empty.
func (r retainer) awaitProblem(leader *world.Running, want string) {
	r.T.Helper()
	world.Await(r.T, "the problem "+want, func() error {
		s := leader.Bridge.Status().Retention
		if s == nil || !strings.Contains(s.Problem, want) || (want == "" && s.Problem != "") {
			return fmt.Errorf("got %+v", s)
		}
		return nil
	})
}

func (r retainer) awaitReplacement(log func() string) {
	r.T.Helper()
	world.Await(r.T, "a new retention slot", func() error {
		if !strings.Contains(log(), replacedSlot) {
			return errors.New("the log does not name one")
		}
		return nil
	})
}

// mustReplayNewEvents needs a running bridge.
func (r retainer) mustReplayNewEvents() {
	r.T.Helper()
	r.do(0, "checkpoint save after")
	r.Order("k", "2")
	r.AwaitCaughtUp()
	r.do(0, "replay --from after --dry-run", "1 to replay.")
	r.Commands().DoctorSays("ok retention slot")
}

func TestLeaderReplacesARetentionSlotWithoutWAL(t *testing.T) {
	eachRetainer(t, func(t *testing.T, r retainer) {
		r.removeSegment(0)
		if got := r.column(r.slot, "wal_status"); got != "reserved" {
			t.Fatalf("got wal_status %s, want reserved", got)
		}
		r.do(1, "doctor", "is lost (wal_removed)", "walferry init")
		r.do(1, "replay --from before", "is lost", "--from-table")
		r.do(1, "replay --from before --rate 1000", "is lost", "--from-table")
		r.do(0, "replay --from before --from-table")

		leader := world.Walferry(t, "run", "--config", r.ConfigFile(""))
		r.awaitReplacement(leader.Output)
		if want := `"replays_from":"` + r.column(r.slot, "confirmed_flush_lsn"); !strings.Contains(leader.Output(), want) {
			t.Errorf("want %s in:\n%s", want, leader.Output())
		}
		r.mustReplayNewEvents()
		if got := len(leader.LogLines("streaming")); got != 1 {
			t.Errorf("got %d sessions, want 1", got)
		}
		leader.Terminate()
	})
}

func TestInitReplacesOnlyARetentionSlotWithoutWAL(t *testing.T) {
	eachRetainer(t, func(t *testing.T, r retainer) {
		const row = "to_jsonb(s) - 'safe_wal_size'"
		r.Postgres().AwaitNoWalsender()
		events := r.column(r.Prefix, "restart_lsn, confirmed_flush_lsn")
		intact := r.column(r.slot, row)
		r.Commands().DoctorSays("ok retention slot")
		if got := r.column(r.slot, row); got != intact {
			t.Errorf("after doctor: got the slot %s, want %s", got, intact)
		}
		r.do(0, "init")
		r.do(0, "replay --from before --dry-run")

		r.removeSegment(0)
		r.do(1, "replay window", "is lost")
		r.do(0, "init", "dropped slot "+r.slot, "created slot "+r.slot)
		if got := r.column(r.Prefix, "restart_lsn, confirmed_flush_lsn"); got != events {
			t.Errorf("got the slot of the events at %s, want %s", got, events)
		}
		defer r.lead().Drain()
		r.mustReplayNewEvents()
	})
}

func TestRecoveryReplacesARetentionSlotWithoutWAL(t *testing.T) {
	eachRetainer(t, func(t *testing.T, r retainer) {
		r.removeSegment(0)
		r.Postgres().DropOwnSlot()
		r.Order("k", "3")
		if said := r.do(0, "repair --yes", "created slot "+r.slot); strings.Contains(said, "walferry replay --from ") {
			t.Errorf("it advises a replay of WAL that is removed:\n%s", said)
		}
		defer r.lead().Drain()
		r.mustReplayNewEvents()
	})
}

func TestRetentionSlotIsReplacedIfAnAdvanceLacksWAL(t *testing.T) {
	eachRetainer(t, func(_ *testing.T, r retainer) {
		r.removeSegment(1)
		r.Cfg.Databases[0].Retain.MaxBytes = 512 << 10
		leader := r.lead()
		defer leader.Drain()
		r.awaitReplacement(leader.Log.String)
		r.awaitProblem(leader, "")
	})
}

func TestRetentionSlotThatIsLostAgainIsAProblem(t *testing.T) {
	world.Parallel(t)
	r := newRetainer(t, "18")
	r.removeSegment(0)
	leader := r.lead()
	defer leader.Drain()
	r.awaitProblem(leader, "")
	r.moveOn()
	r.removeSegment(0)
	r.awaitProblem(leader, "more than once")
	r.mustReplayNewEvents()

	r.Postgres().DropSlot(r.slot)
	r.awaitProblem(leader, "run `walferry init` to create it")
}

func TestRetentionSlotIsReplacedAfterAPause(t *testing.T) {
	world.Parallel(t)
	r := newRetainer(t, "18")
	leader := world.Walferry(t, "run", "--config", r.ConfigFile(""))
	leader.AwaitStreaming()
	r.do(0, "pause")
	r.removeSegment(0)
	r.do(0, "checkpoint save paused")
	r.Order("k", "4")
	r.do(0, "resume")
	r.awaitReplacement(leader.Output)
	r.AwaitCaughtUp()
	r.do(0, "replay --from paused --dry-run", "1 to replay.")
	leader.Terminate()
}

func TestRetentionSlotIsCreatedAfterAFailedReplacement(t *testing.T) {
	world.Parallel(t)
	r := newRetainer(t, "18")
	r.removeSegment(0)
	r.Exec("ALTER FUNCTION pg_copy_logical_replication_slot(name, name, boolean) RENAME TO hidden")
	leader := r.lead()
	defer leader.Drain()
	r.awaitProblem(leader, "does not exist, and a new one could not be created yet")
	r.Exec("ALTER FUNCTION hidden RENAME TO pg_copy_logical_replication_slot")
	r.awaitReplacement(leader.Log.String)
	r.mustReplayNewEvents()
}

func TestRetentionSlotStaysIfAnotherFileIsMissing(t *testing.T) {
	eachRetainer(t, func(_ *testing.T, r retainer) {
		r.Exec("ALTER DATABASE " + r.Prefix + " SET dynamic_library_path = '/nonexistent'") // Postgres does not find pgoutput
		r.Commands().DoctorSays("note retention slot", "58P01")
		r.do(0, "init")
		r.Exec("ALTER DATABASE " + r.Prefix + " RESET dynamic_library_path")
		r.do(0, "replay --from before --dry-run")
	})
}

func TestRetentionSlotIsReplacedWithoutASpareSlot(t *testing.T) {
	world.Parallel(t)
	r := newRetainer(t, "18")
	r.removeSegment(0)
	r.Exec(`SELECT pg_create_physical_replication_slot('other_' || n) FROM generate_series(3, current_setting('max_replication_slots')::int) n`)
	r.Commands().DoctorSays("note retention slot", "was not checked: there is no spare slot")
	r.do(0, "init", "created slot "+r.slot)
}

func TestRetentionSlotIsReplacedWhileAStandbyServerIsDown(t *testing.T) {
	world.Parallel(t)
	r := newRetainer(t, "18")
	r.removeSegment(0)
	r.Exec("SELECT pg_create_physical_replication_slot('standby')")
	if err := r.pg.SetConf(t.Context(), map[string]string{"synchronized_standby_slots": "standby"}); err != nil {
		t.Fatal(err)
	}
	r.do(1, "doctor", "is lost (wal_removed)")
	r.do(0, "init", "created slot "+r.slot)
}
