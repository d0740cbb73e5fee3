package recovery

import (
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/walferry/walferry/internal/testkit/site"
	"github.com/walferry/walferry/internal/testkit/world"
)

// container runs the binary with the restrictions of docker-compose.yml and deploy/kubernetes: as a user without rights and without a home,
// who can write nowhere. If the tests run as root, it is the image's user.
type container struct {
	t    *testing.T
	root string
}

func newContainer(t *testing.T, configFile string) *container {
	t.Helper()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	root, err := os.MkdirTemp("", "walferry-root-") // no other user may enter t.TempDir
	must(err)
	t.Cleanup(func() {
		must(os.Chmod(root, 0o700))
		must(os.RemoveAll(root))
	})
	program := site.Binary(t)
	must(exec.Command("cp", program, configFile, root).Run()) // a file that this process writes is busy while a parallel test forks
	must(os.Chmod(filepath.Join(root, "walferry"), 0o555))
	must(os.Mkdir(filepath.Join(root, "tmp"), 0o555))
	must(os.Chmod(root, 0o555))
	c := &container{t, root}
	c.chmod("walferry.yaml", 0o444)
	return c
}

func (c *container) chmod(name string, mode os.FileMode) {
	c.t.Helper()
	if err := os.Chmod(filepath.Join(c.root, name), mode); err != nil {
		c.t.Fatal(err)
	}
}

// run runs a command line, and checks its exit code and that its output has all parts.
func (c *container) run(line string, code int, parts ...string) {
	c.t.Helper()
	cmd := exec.Command("./walferry", strings.Fields(line)...)
	cmd.Dir, cmd.Env = c.root, []string{"HOME=" + filepath.Join(c.root, "none"), "TMPDIR=" + filepath.Join(c.root, "tmp")}
	if os.Getuid() == 0 {
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: 65532, Gid: 65532}}
	}
	site.Launch(c.t, cmd, io.Discard).Exit(code, parts...)
}

const containerOutbox = "CREATE TABLE outbox (id uuid DEFAULT gen_random_uuid(), aggregatetype text, aggregateid text, type text, payload json)"

func TestAContainerNeedsOnlyItsTemporaryDirectory(t *testing.T) {
	world.Parallel(t)
	w := world.Bare(t, world.Newest(t), "", nil)
	w.Exec(containerOutbox)
	c := newContainer(t, w.ConfigFile(""))

	// Few rows need no file.
	want := w.Order("k", "0")
	c.run("init --backfill", 0)
	want = world.Concat(want, w.Order("k", "1"))
	w.Postgres().DropOwnSlot()
	c.run("recover", 0, "published 1 row")
	want = world.Concat(want, w.Order("k", "2"))
	w.Postgres().DropOwnSlot()
	c.run("run --recover --until-lsn "+w.Postgres().WALEnd(), 0)
	w.MustPublish("order", want)
	w.Postgres().AwaitNoWalsender()
	c.run("doctor", 1, "TMPDIR", "mount a volume at /tmp")

	// Many rows need the volume.
	w.Postgres().DropOwnSlot()
	w.Exec("INSERT INTO outbox (aggregatetype, aggregateid, type, payload) SELECT 'order', 'k', 'T', '1' FROM generate_series(1, 90000)")
	c.run("recover", 1, "permission denied", "set TMPDIR")
	w.MustPublish("order", want)
	c.chmod("tmp", 0o777)
	c.run("recover", 0, "published 90000 rows")
	if _, all := w.Commands().Doctor(0); !strings.Contains(all, "ok TMPDIR") {
		t.Errorf("with a temporary directory, doctor says:\n%s", all)
	}

	c.chmod("walferry.yaml", 0) // as a file of `walferry config new` is for another user
	c.run("run", 78, `--user "$(id -u)"`)
}

func TestASmallRepairNeedsNoTemporaryFile(t *testing.T) {
	world.Parallel(t)
	w := world.Bare(t, world.Newest(t), "", nil)
	w.Exec(containerOutbox)
	w.Insert("k", "1")
	c := newContainer(t, w.ConfigFile(""))
	c.run("init --accept-gap", 0) // unlike --no-backfill, it leaves the older row to a repair
	r := w.Run("")
	w.Insert("k", "2")
	w.CaughtUp()
	c.run("reconcile --repair", 0)
	c.run("repair", 0)
	r.Drain()
	if got := len(w.Records()); got != 2 {
		t.Errorf("got %d records, want 2", got)
	}
}
