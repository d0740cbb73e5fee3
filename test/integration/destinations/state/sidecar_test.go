package state

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/walferry/walferry/internal/testkit/site"
	"github.com/walferry/walferry/internal/testkit/world"
)

// plainFile is a deployment that publishes to the file "events", and has no store.
type plainFile struct{ *site.Site }

const plainDatabase = "databases: [{name: shop, dsn: '$DSN', slot: $NAME, publication: p, outbox: [{table: outbox}]}]\n"

// newPlainFile returns a deployment that has published the event a1.
func newPlainFile(t *testing.T) plainFile {
	world.Parallel(t)
	f := plainFile{site.New(t)}
	f.Configure(plainDatabase + "sink: {file: events}")
	f.Do(0, "init")
	f.write("a1")
	f.catchUp()
	return f
}

func (f plainFile) write(texts ...string) { (&site.Deployment{Site: f.Site}).Write(texts...) }

func (f plainFile) untilNow() string {
	return "--until-lsn=" + f.Query("SELECT pg_logical_emit_message(true, 'site', '')")
}

func (f plainFile) catchUp() {
	f.T.Helper()
	f.Do(0, "run "+f.untilNow())
	f.awaitFreeSlot()
}

func (f plainFile) awaitFreeSlot() {
	f.AwaitQuery("0", "SELECT count(*) FROM pg_replication_slots WHERE slot_name = $1 AND active", f.Name)
}

func (f plainFile) dropSlot() { f.Exec("SELECT pg_drop_replication_slot($1)", f.Name) }

func (f plainFile) advanceSlot() {
	f.Exec("SELECT pg_replication_slot_advance($1, pg_current_wal_lsn())", f.Name)
}

func (f plainFile) path(name string) string { return filepath.Join(f.Dir, name) }

// expect checks the events of a file. want is a regular expression.
func (f plainFile) expect(name, want string) {
	f.T.Helper()
	lines, err := os.ReadFile(f.path(name))
	f.Check(err)
	var got []string
	for _, found := range regexp.MustCompile(`"value":\W*(a\d)\b`).FindAllSubmatch(lines, -1) {
		got = append(got, string(found[1]))
	}
	if !regexp.MustCompile("^" + want + "$").MatchString(strings.Join(got, " ")) {
		f.T.Errorf("%s: got %v, want %s", name, got, want)
	}
}

// run starts a bridge with another binary, or on another disk.
func (f plainFile) run(binary, dir string, args ...string) *site.Process {
	usualBinary, usualDir := f.Binary, f.Dir
	defer func() { f.Binary, f.Dir = usualBinary, usualDir }()
	f.Binary = binary
	f.Dir = dir
	return f.Run(args...)
}

func TestAFileNoticesALostSlot(t *testing.T) {
	for name, c := range map[string]struct {
		lose   func(plainFile)
		reason string
	}{
		"dropped":  {plainFile.dropSlot, "the slot does not exist any more"},
		"advanced": {plainFile.advanceSlot, "is ahead of the checkpoint"},
		"created again": {func(f plainFile) {
			f.dropSlot()
			f.Exec("SELECT pg_create_logical_replication_slot($1, 'pgoutput')", f.Name)
		}, "is ahead of the checkpoint"},
	} {
		t.Run(name, func(t *testing.T) {
			f := newPlainFile(t)
			f.Check(os.Rename(f.path("events"), f.path("events.1"))) // a rotation keeps the checkpoint
			f.write("a2", "a3")
			c.lose(f)
			if name == "dropped" {
				f.Do(67, "init", c.reason, "`walferry repair`")
			}
			f.write("a4")
			f.Do(67, "run "+f.untilNow(), c.reason, "`walferry repair`")
			f.Do(1, "doctor", c.reason)
			f.Do(1, "status", c.reason, "walferry repair")
			f.Do(0, "repair --dry-run", "nothing was changed")
			f.Do(0, "repair --yes")
			f.write("a5")
			f.catchUp()
			f.expect("events", "(a1 )?a2 a3 (a4 )+a5") // a transaction of another test may widen the repair
			f.Do(78, "repair --yes", "no gap")
		})
	}
}

func TestAFileAcceptsAGap(t *testing.T) {
	f := newPlainFile(t)
	f.write("a2")
	f.advanceSlot()
	f.Do(0, "run --accept-gap "+f.untilNow(), "a gap is accepted")
	f.awaitFreeSlot()
	f.write("a3")
	f.dropSlot()
	f.Do(0, "init --accept-gap")
	f.write("a4")
	f.catchUp()
	f.expect("events", "a1 a4")
}

// A migration of a developer may replace the table. That stops no bridge, but a repair sees it.
func TestAFileWhoseTableIsReplaced(t *testing.T) {
	f := newPlainFile(t)
	replace := func(text string) {
		f.Exec("ALTER TABLE outbox RENAME TO former; CREATE TABLE outbox (LIKE former INCLUDING ALL); DROP TABLE former CASCADE")
		f.write(text)
		f.Exec("ALTER PUBLICATION p ADD TABLE outbox")
	}
	replace("a2")
	f.Do(0, "repair --yes --backfill")
	replace("a0")
	f.write("a3")
	f.catchUp()
	f.expect("events", "a1 a2 a3")
}

func TestAFileBeginsAgain(t *testing.T) {
	f := newPlainFile(t)
	createAgain := func() {
		admin := site.New(t)
		admin.Exec("DROP DATABASE " + f.Name + " WITH (FORCE)")
		admin.Exec("CREATE DATABASE " + f.Name)
	}
	createAgain()
	f.Do(0, "init")
	f.write("a2")
	f.catchUp()

	f.Do(0, "drop --yes --tables", "events.checkpoint")
	f.Do(0, "init")
	f.write("a3")
	f.catchUp()
	f.expect("events", "a1 a2 a3")
}

// No checkpoint tells of the rows if no bridge has run on this machine.
func TestAFileWithoutACheckpointAsksForOlderRows(t *testing.T) {
	world.Parallel(t)
	f := plainFile{site.New(t)}
	f.Configure(plainDatabase + "sink: {file: events}")
	f.Do(0, "init")
	f.write("a1")
	f.dropSlot()
	f.Do(64, "init", "--backfill")
	f.Do(0, "init --backfill")
	f.write("a2")
	f.catchUp()
	f.expect("events", "a1 a2")
}

func TestAFileNeedsNoRightToCreate(t *testing.T) {
	world.Parallel(t)
	f := plainFile{site.New(t)}
	f.Configure(plainDatabase + "sink: {file: events}")
	f.Do(0, "init")
	f.Exec("CREATE ROLE " + f.Name + " LOGIN REPLICATION; GRANT SELECT ON outbox TO " + f.Name + "; REVOKE CREATE ON SCHEMA public FROM PUBLIC")
	f.Configure(strings.Replace(plainDatabase, "$DSN", f.DSNOf(f.Name), 1) + "sink: {file: events}")
	f.catchUp()
	f.write("a1")
	f.dropSlot()
	f.Do(0, "repair --yes")
	f.write("a2")
	f.catchUp()
	f.expect("events", "a1 a2")
}

func TestAStreamHasNoCheckpoint(t *testing.T) {
	world.Parallel(t)
	f := plainFile{site.New(t)}
	f.Check(syscall.Mkfifo(f.path("pipe"), 0o600))
	for _, file := range []string{"-", "/dev/stdout", "/dev/null", "pipe"} {
		f.Configure(plainDatabase + "sink: {file: '" + file + "'}")
		f.Do(0, "init")
		f.write("a1")
		f.catchUp()
		f.dropSlot()
		checkpoint := file + ".checkpoint"
		if !filepath.IsAbs(file) {
			checkpoint = f.path(checkpoint)
		}
		if _, err := os.Stat(checkpoint); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("%s: got %v, want no such file", checkpoint, err)
		}
	}
}

// moveTo copies the deployment to a directory that other users can reach, and gives that a mode.
func (f plainFile) moveTo(mode os.FileMode, names ...string) {
	dir, err := os.MkdirTemp("", "walferry")
	f.Check(err)
	f.T.Cleanup(func() { _ = errors.Join(os.Chmod(dir, 0o700), os.RemoveAll(dir)) })
	for _, from := range append(names, f.Binary, f.Path) {
		content, err := os.ReadFile(from)
		to := filepath.Join(dir, filepath.Base(from))
		f.Check(errors.Join(err, os.WriteFile(to, content, 0o600), os.Chmod(to, 0o777)))
	}
	f.Check(os.Chmod(dir, mode))
	f.Dir = dir
}

// catchUpAs runs the bridge after moveTo. A test that runs as root takes the given user.
func (f plainFile) catchUpAs(user uint32, says ...string) {
	f.T.Helper()
	cmd := exec.Command(f.path(filepath.Base(f.Binary)), "run", "--config", filepath.Base(f.Path), f.untilNow())
	cmd.Dir = f.Dir
	cmd.Env = []string{"SITE_ADMIN=127.0.0.1:0"}
	if os.Geteuid() == 0 {
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: user, Gid: user}}
	}
	site.Launch(f.T, cmd, io.Discard).Exit(0, says...)
	f.awaitFreeSlot()
}

const root, service = 0, 65532

func TestAFileInAReadOnlyDirectory(t *testing.T) {
	f := newPlainFile(t)
	f.moveTo(0o555, f.path("events"), f.path("events.checkpoint"))
	for _, text := range []string{"a2", "a3"} { // at the second start, the checkpoint is outdated
		f.write(text)
		f.catchUpAs(service, "no checkpoint can be kept")
	}
	f.expect("events", "a1 a2 a3")
}

func TestRootLeavesTheCheckpointToItsOwner(t *testing.T) {
	f := newPlainFile(t)
	f.moveTo(0o777 | os.ModeSticky)
	for i, user := range []uint32{service, root, service} {
		f.write(fmt.Sprint("a", i+2))
		f.catchUpAs(user)
	}
	f.expect("events", "a2 a3 a4")
}

// takeTurns lets two instances lead in turn. Each stands by while the other publishes an event.
func (f plainFile) takeTurns(first, second func() *site.Process) {
	leader := first()
	leader.AwaitOutput("streaming")
	for i, start := range []func() *site.Process{second, first, second} {
		standby := start()
		standby.AwaitOutput("the slot is active elsewhere")
		f.write(fmt.Sprint("a", i+2))
		f.CaughtUp()
		leader.Stop()
		leader = standby
		leader.AwaitOutput("streaming")
	}
	leader.Stop()
	f.awaitFreeSlot()
}

func TestFilesOnTwoDisks(t *testing.T) {
	f := newPlainFile(t)
	f.Check(os.Mkdir(f.path("other"), 0o700))
	f.takeTurns(func() *site.Process { return f.Run() }, func() *site.Process { return f.run(f.Binary, f.path("other")) })
	f.expect("events", "a1 a2 a4")
	f.expect("other/events", "a3")

	f.write("a5")
	f.advanceSlot()
	f.run(f.Binary, f.path("other")).Exit(67, "is ahead of the checkpoint")
}

func TestTwoInstancesOnOneDiskNoticeAGap(t *testing.T) {
	f := newPlainFile(t)
	f.takeTurns(func() *site.Process { return f.Run() }, func() *site.Process { return f.Run() })
	f.expect("events", "a1 a2 a3 a4")
	f.write("a5")
	f.advanceSlot()
	for _, instance := range []*site.Process{f.Run(), f.Run()} {
		instance.Exit(67, "is ahead of the checkpoint")
	}
}

// Release 0.10.0 keeps no checkpoint beside the file.
func TestAFileOfAReleaseWithoutACheckpoint(t *testing.T) {
	world.Parallel(t)
	release, today := site.Release(t, "da4b2144"), site.Binary(t)
	f := plainFile{site.New(t)}
	f.Configure(plainDatabase + "sink: {file: events}")
	f.Binary = release
	f.Do(0, "init")
	f.write("a1")
	f.takeTurns(func() *site.Process { return f.run(release, f.Dir) }, func() *site.Process { return f.run(today, f.Dir) })

	f.write("a5") // a rollback, which today's version does not see
	f.catchUp()
	f.Binary = today
	f.Do(67, "run", "delete events.checkpoint")
	f.Check(os.Remove(f.path("events.checkpoint")))
	f.write("a6")
	f.catchUp()
	f.expect("events", "a1 a2 a3 a4 a5 a6")
}
