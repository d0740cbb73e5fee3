package setup

import (
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/walferry/walferry/internal/commands/setup"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/testkit/site"
	"github.com/walferry/walferry/internal/testkit/world"
)

func TestDropUndoesInit(t *testing.T) {
	world.Parallel(t)
	world.OnOldestAndNewestPostgres(t, func(t *testing.T, admin string) {
		w := world.Bare(t, admin, "", func(c *config.Config) { c.Databases[0].Retain.MaxBytes = 1 << 30 })
		role := w.Prefix + "_role"
		w.As(role)
		t.Cleanup(func() { w.Postgres().DropRole(role) })
		path, dsn := w.ConfigFile(world.FreeAddr(t)), world.WriteFile(t, admin)
		left := func(want string) {
			t.Helper()
			if got := w.Query(`SELECT concat_ws(' ', (SELECT count(*) FROM pg_replication_slots WHERE slot_name LIKE $1), (SELECT count(*) FROM pg_publication), to_regclass('outbox'))`, w.Prefix+"%"); got != want {
				t.Errorf("slots, publications and table: %s, want %s", got, want)
			}
		}
		world.Walferry(t, "init", "--config", path, "--admin-dsn-file", dsn).Exit(0)

		bridge := world.Walferry(t, "run", "--config", path)
		world.Await(t, "the bridge to hold the slot", func() error {
			if w.Postgres().Walsender() == "" {
				return errors.New("it does not")
			}
			return nil
		})
		for path, want := range map[string]string{path: "walferry is running", w.ConfigFile(""): `slot "` + w.Prefix + `" is in use by pid `} {
			if _, stderr := world.Walferry(t, "drop", "--yes", "--config", path, "--admin-dsn-file", dsn).Exit(1); !strings.Contains(stderr, want) {
				t.Errorf("drop beside a bridge does not say %s: %s", want, stderr)
			}
		}
		bridge.Terminate()
		w.Postgres().WALEnd() // WAL that is not confirmed

		stdout, stderr := world.Walferry(t, "drop", "--config", path, "--admin-dsn-file", dsn).Exit(64)
		if !strings.Contains(stdout, "\n  slot "+w.Prefix+": events in the last ") || !strings.Contains(stderr, "--yes") {
			t.Errorf("drop without an answer says %s%s", stdout, stderr)
		}
		left("2 1 outbox")
		world.Walferry(t, "drop", "--yes", "--config", path, "--admin-dsn-file", dsn).Exit(0)
		left("0 0 outbox")

		world.Walferry(t, "init", "--config", path, "--admin-dsn-file", dsn).Exit(0) // as if there had never been a slot
		stdout, _ = world.Walferry(t, "drop", "--yes", "--config", path).Exit(0)     // it has no right on the publication
		if !strings.Contains(stdout, `publication "walferry" stays: it belongs to another role`) {
			t.Errorf("drop says %s", stdout)
		}
		left("0 1 outbox")
		world.Walferry(t, "drop", "--yes", "--tables", "--config", path).Exit(1)
		left("0 1 outbox")
		world.Walferry(t, "init", "--config", path, "--admin-dsn-file", dsn).Exit(0)
		w.Exec("DROP OWNED BY " + role + "; DROP ROLE " + role)
		world.Walferry(t, "drop", "--yes", "--tables", "--config", path, "--admin-dsn-file", dsn).Exit(0)
		left("0 0")
		w.Exec("CREATE ROLE " + role + " LOGIN REPLICATION")
		stdout, _ = world.Walferry(t, "drop", "--yes", "--tables", "--config", path).Exit(0)
		if !strings.HasSuffix(stdout, "shop: there is nothing to drop\n") { // it may name the slots of other tests first
			t.Errorf("the second drop says %s", stdout)
		}
	})
}

// Who has only tried walferry may have stopped Kafka already. A slot that stays would fill the disk. A publication of a migration belongs to
// the migration.
func TestDropWithoutKafka(t *testing.T) {
	world.Parallel(t)
	w := world.Bare(t, world.Newest(t), "", nil)
	w.Exec(world.OutboxTable)
	w.Exec("CREATE PUBLICATION walferry FOR TABLE outbox")
	world.Walferry(t, "init", "--config", w.ConfigFile("")).Exit(0)
	brokers := w.Cfg.Kafka.Brokers
	w.Cfg.Kafka.Brokers = []string{world.FreeAddr(t)}
	stdout, stderr := world.Walferry(t, "drop", "--yes", "--config", w.ConfigFile("")).Exit(1)
	if !strings.Contains(stdout, `publication "walferry" stays`) || !strings.Contains(stdout, "dropped slot "+w.Prefix) || !strings.Contains(stderr, "drop checkpoints shop/"+w.Prefix) {
		t.Errorf("drop says %s%s", stdout, stderr)
	}
	w.Query("SELECT pubname::text FROM pg_publication")
	w.Cfg.Kafka.Brokers = brokers
	if stdout, _ = world.Walferry(t, "drop", "--yes", "--config", w.ConfigFile("")).Exit(0); !strings.Contains(stdout, "dropped checkpoints") {
		t.Errorf("the second drop says %s", stdout)
	}
}

// A person may take long to answer. If a bridge starts meanwhile, it keeps everything that it needs.
func TestDropTakesNothingFromABridgeThatStartsMeanwhile(t *testing.T) {
	world.Parallel(t)
	w := world.Bare(t, world.Newest(t), "", nil)
	w.Commands().Init()
	var r *world.Running
	err := setup.Drop(t.Context(), w.Open(), false, func([]string) (bool, error) {
		r = w.Run("")
		r.AwaitState(monitor.Streaming)
		return true, nil
	}, func(string) {})
	if err == nil || !strings.Contains(err.Error(), "drop slot "+w.Prefix) || !strings.Contains(err.Error(), "the rest stays") {
		t.Errorf("drop says %v", err)
	}
	want := w.Order("k", "1")
	w.AwaitCaughtUp()
	r.Drain()
	w.MustPublish("order", want)
	w.DrainAll() // there is still a checkpoint
}

func TestQuestionsInATerminal(t *testing.T) {
	world.Parallel(t)
	w := world.Bare(t, world.Newest(t), "", nil)
	w.Exec(world.OutboxTable)
	w.Order("k", "1")
	path := w.ConfigFile("")
	program := site.Binary(t)
	ask := func(command, typed, question string, slots int) {
		t.Helper()
		cmd := exec.Command(program, command, "--config", path)
		cmd.Stdin = terminal(t, typed)
		site.Launch(t, cmd, io.Discard).Exit(0, question)
		if got := w.Query("SELECT count(*)::text FROM pg_replication_slots WHERE slot_name = $1", w.Prefix); got != fmt.Sprint(slots) {
			t.Errorf("%s slots after %s and %q, want %d", got, command, typed, slots)
		}
	}
	ask("init", "what?\ny\n", `"public"."outbox" has rows`, 1)
	if got := len(w.Published("order")); got != 1 {
		t.Errorf("%d older rows were published, want 1", got)
	}
	ask("drop", "n\n", "Drop it?", 1)

	cmd := exec.Command(program, "drop", "--config", path)
	cmd.Stdin = terminal(t, "")
	drop := site.Launch(t, cmd, io.Discard)
	drop.AwaitOutput("Drop it?")
	drop.Signal(syscall.SIGINT)
	kill := time.AfterFunc(10*time.Second, drop.Kill)
	if code := drop.Wait(); !kill.Stop() || code == 0 || !strings.Contains(drop.Output(), "interrupted") {
		t.Errorf("after Ctrl-C at the question: exit code %d\n%s", code, drop.Output())
	}
	ask("drop", "yes\n", "Drop it?", 0)
}

// terminal returns a terminal in which somebody has typed something.
func terminal(t *testing.T, typed string) *os.File {
	t.Helper()
	open := func(name string) *os.File {
		f, err := os.OpenFile(name, os.O_RDWR|unix.O_NOCTTY, 0)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = f.Close() })
		return f
	}
	user := open("/dev/ptmx")
	number, err := unix.IoctlGetInt(int(user.Fd()), unix.TIOCGPTN)
	if err == nil {
		err = unix.IoctlSetPointerInt(int(user.Fd()), unix.TIOCSPTLCK, 0)
	}
	if err != nil {
		t.Fatal(err)
	}
	tty := open(fmt.Sprintf("/dev/pts/%d", number))
	if _, err := user.WriteString(typed); err != nil {
		t.Fatal(err)
	}
	return tty
}
