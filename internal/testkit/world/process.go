package world

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/testkit/memory"
	"github.com/walferry/walferry/internal/testkit/patience"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// AwaitLines polls metrics until each line is among them; one that ends in a blank may go on.
func AwaitLines(t *testing.T, url string, want []string) {
	t.Helper()
	Await(t, "the metrics", func() error {
		status, body := site.Get(url)
		lines := strings.Split(body, "\n")
		for _, line := range want {
			if !slices.ContainsFunc(lines, func(l string) bool { return l == line || strings.HasSuffix(line, " ") && strings.HasPrefix(l, line) }) {
				return fmt.Errorf("no line %q in the answer %d", line, status)
			}
		}
		return nil
	})
}

// Command is a process of the binary. Unlike site.Process, it lets a test go on after a wrong exit code.
type Command struct{ *site.Process }

// Walferry starts the binary; it is killed at the end of the test.
func Walferry(t *testing.T, args ...string) *Command {
	t.Helper()
	return Start(t, site.Binary(t), args...)
}

// Start is Walferry for another binary of it.
func Start(t *testing.T, path string, args ...string) *Command {
	t.Helper()
	cmd := exec.Command(path, args...)
	// No PG* variable of the tests' environment may change where it connects to.
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "HOME=" + t.TempDir()}
	return &Command{site.Launch(t, cmd, io.Discard)}
}

// Exit waits for the end of the process with an exit code, and returns what it wrote.
func (c *Command) Exit(code int) (stdout, stderr string) {
	c.T.Helper()
	if got := c.Wait(); got != code {
		c.T.Errorf("exit code %d, want %d", got, code)
	}
	return c.Stdout(), c.Stderr()
}

// Terminate drains the process with SIGTERM.
func (c *Command) Terminate() {
	c.T.Helper()
	if err := c.Cmd.Process.Signal(syscall.SIGTERM); err != nil {
		c.T.Fatal(err)
	}
	c.Exit(0)
}

// PeakRSS waits for the end of the process and returns its peak resident memory in
// bytes. The kernel's rusage would not do: it counts what the child of a fork shares
// with the test before it becomes walferry.
func (c *Command) PeakRSS() int64 {
	c.T.Helper()
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	ctx, cancel := patience.Context(c.T.Context(), Patience, func() string { return fmt.Sprint(servers.Work(c.PID())) })
	defer cancel()
	peak := int64(0)
	for {
		if n := memory.HighWater(c.Cmd.Process.Pid); n > 0 {
			peak = n
		}
		select {
		case <-c.Done:
			return peak
		case <-ctx.Done():
			c.T.Fatalf("walferry has not ended: %v", context.Cause(ctx))
		case <-tick.C:
		}
	}
}

// WriteFile writes a configuration file.
func WriteFile(t *testing.T, content string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "walferry.yaml")
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// FreeAddr returns an address of this machine that nobody listens on. No other test gets it until this one ends.
func FreeAddr(t *testing.T) string { t.Helper(); return servers.HeldAddr(t) }

// AwaitAnswer polls a URL until it answers with a status, and returns the body.
func AwaitAnswer(t *testing.T, url string, want int) string {
	t.Helper()
	var body string
	Await(t, fmt.Sprintf("%s to answer %d", url, want), func() error {
		var status int
		if status, body = site.Get(url); status != want {
			return fmt.Errorf("it answers %d: %s", status, body)
		}
		return nil
	})
	return body
}

// LogLines returns the JSON log lines with a message.
func (c *Command) LogLines(message string) []map[string]any {
	c.T.Helper()
	var found []map[string]any
	for line := range strings.Lines(c.Stderr()) {
		var fields map[string]any
		if json.Unmarshal([]byte(line), &fields) == nil && fields["message"] == message {
			found = append(found, fields)
		}
	}
	return found
}

// MustExit runs the binary to its end, checks its exit code and last words, and returns them.
func MustExit(t *testing.T, code int, args []string, says ...string) (stderr string) {
	t.Helper()
	_, stderr = Walferry(t, args...).Exit(code)
	for _, part := range says {
		if !strings.Contains(stderr, part) {
			t.Errorf("walferry %s does not say %q:\n%s", strings.Join(args, " "), part, stderr)
		}
	}
	return stderr
}

// Daemon starts the binary on the world. admin is its admin address, "" for none.
func (w *World) Daemon(admin string) *Command {
	w.T.Helper()
	return Walferry(w.T, "run", "--config", w.ConfigFile(admin))
}

// AwaitStreaming waits until the process has begun to read the slot.
func (c *Command) AwaitStreaming() {
	c.T.Helper()
	Await(c.T, "walferry to stream", func() error {
		if len(c.LogLines("streaming")) == 0 {
			return fmt.Errorf("its log is\n%s", c.Stderr())
		}
		return nil
	})
}

// Kill ends the process with SIGKILL.
func (c *Command) Kill() {
	c.T.Helper()
	if err := c.Cmd.Process.Kill(); err != nil {
		c.T.Fatal(err)
	}
	<-c.Done
}

// KillUnderLoad kills walferry 20 times, and returns how many duplicates there are.
func KillUnderLoad(t *testing.T, edit func(*config.Config)) int {
	t.Helper()
	random := NewSeed(t)
	w := New(t, Newest(t), edit)
	l := w.StartLoad(random)
	for round := range 20 {
		c := w.Daemon("")
		if round%2 == 0 { // else also while it starts
			c.AwaitStreaming()
		}
		l.More(random.IntN(150))
		c.Kill()
	}
	w.Daemon("")
	return l.Audit()
}

// MayRepeat is what a bridge logs when it ends before its events are confirmed.
const MayRepeat = "events after the confirmed LSN may be delivered a second time by the next session"

// TerminateUnderLoad sends SIGTERM five times, which must cause no duplicates.
func TerminateUnderLoad(t *testing.T, edit func(*config.Config)) {
	random := NewSeed(t)
	w := New(t, Newest(t), edit)
	l := w.StartLoad(random)
	for range 5 {
		c := w.Daemon("")
		c.AwaitStreaming()
		l.More(random.IntN(150))
		c.Terminate()
		if reports := c.LogLines(MayRepeat); len(reports) > 0 {
			t.Errorf("a drain with a healthy Kafka was cut short: %v", reports)
		}
	}
	w.Daemon("")
	if n := l.Audit(); n != 0 {
		t.Errorf("%d duplicates over 5 drains, want 0", n)
	}
}

// Delivered returns how many records are in the topics of a type.
func (k Kafka) Delivered(kind string) int64 {
	k.w.T.Helper()
	client, err := kgo.NewClient(kgo.SeedBrokers(k.w.Cfg.Kafka.Brokers...))
	if err != nil {
		k.w.T.Fatal(err)
	}
	defer client.Close()
	ends, err := kadm.NewClient(client).ListEndOffsets(k.w.T.Context(), k.w.Prefix+"."+kind)
	if err != nil {
		k.w.T.Fatal(err)
	}
	var n int64
	ends.Each(func(o kadm.ListedOffset) { n += max(0, o.Offset) }) // -1: there is no such topic yet
	return n
}

// AwaitStatus waits until the status of a process holds a field.
func AwaitStatus(t *testing.T, admin, field string) {
	t.Helper()
	Await(t, "a status with "+field, func() error {
		if _, body := site.Get("http://" + admin + "/status"); !strings.Contains(body, field) {
			return fmt.Errorf("it is %s", body)
		}
		return nil
	})
}

// MaxRSS is what the process may take, whatever the size of a transaction.
const MaxRSS = 128 << 20

// DrainWithBinary runs the binary up to the present end of WAL and checks its memory.
func (w *World) DrainWithBinary(events int) {
	w.T.Helper()
	began := time.Now()
	c := Walferry(w.T, "run", "--config", w.ConfigFile(""), "--until-lsn", w.Postgres().WALEnd())
	peak := c.PeakRSS()
	c.Exit(0)
	took := time.Since(began)
	w.T.Logf("%d events in %s, peak RSS %d MiB", events, took.Round(time.Millisecond), peak>>20)
	if peak == 0 || peak > MaxRSS {
		w.T.Errorf("peak RSS is %d bytes, want at most %d", peak, MaxRSS)
	}
}

func ReplaceInFile(t *testing.T, path, old, with string) {
	t.Helper()
	text, err := os.ReadFile(path)
	if err == nil {
		err = os.WriteFile(path, []byte(strings.Replace(string(text), old, with, 1)), 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
}
