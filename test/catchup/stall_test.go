package catchup

import (
	"bufio"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// stalled is a bridge that writes to a pipe, and so stands still until the test reads.
type stalled struct {
	*lab
	cmd   *exec.Cmd
	lines *bufio.Scanner
	read  int // the highest seq so far
}

func newStalled(t *testing.T, after string) *stalled {
	admin := "\nadmin: {listen: '" + servers.HeldAddr(t) + "'}"
	return &stalled{lab: newLab(t, "18", nil, "catch_up: auto, shutdown_grace: 1s, catch_up_after: "+after, "sink: {file: '-', max_record: 64KiB, max_buffered: 256KiB}"+admin)}
}

func (s *stalled) start() {
	s.cmd = exec.Command(site.Binary(s.T), "run", "-c", s.Path)
	log, err := os.Create(filepath.Join(s.Dir, "log"))
	s.Check(err)
	s.cmd.Stderr = log
	out, err := s.cmd.StdoutPipe()
	s.Check(err)
	s.Check(s.cmd.Start())
	s.lines = bufio.NewScanner(out)
	s.T.Cleanup(func() {
		_ = s.cmd.Process.Kill() // it may have ended
		_ = s.cmd.Wait()
		if s.Check(log.Close()); s.T.Failed() {
			s.T.Log(s.log())
		}
	})
}

func (s *stalled) log() string {
	text, err := os.ReadFile(filepath.Join(s.Dir, "log"))
	s.Check(err)
	return string(text)
}

var seqPattern = regexp.MustCompile(`seq\\?" ?: ?(\d+)`)

// readTo reads up to an event. Without checkpoints, events may repeat, but none may be left out.
func (s *stalled) readTo(last int) {
	for s.read < last {
		if !s.lines.Scan() {
			s.T.Fatalf("the output ends after event %d", s.read)
		}
		seq, _ := strconv.Atoi(seqPattern.FindStringSubmatch(s.lines.Text())[1])
		if seq > s.read+1 {
			s.T.Fatalf("event %d follows %d", seq, s.read)
		}
		s.read = max(s.read, seq)
	}
}

func (s *stalled) awaitStatus(pattern string, flags ...string) {
	s.T.Helper()
	site.Await(s.T, "the status", func() error {
		p := s.Start(append([]string{"status"}, flags...)...)
		if p.Wait(); !regexp.MustCompile(pattern).MatchString(p.Output()) {
			return fmt.Errorf("no %s in %s", pattern, p.Output())
		}
		return nil
	})
}

// A reader waits in the middle of its result, which is larger than the buffers of its socket.
func TestNothingStaysBehind(t *testing.T) {
	const files = "SELECT count(*) FROM pg_ls_tmpdir()"
	for name, then := range map[string]func(s *stalled){
		"a kill":   func(s *stalled) { s.Check(s.cmd.Process.Kill()) },
		"a freeze": func(s *stalled) { s.Check(s.cmd.Process.Signal(syscall.SIGSTOP)) },
		"a stall of the broker": func(s *stalled) {
			s.AwaitQuery("0", copies)
			s.readTo(s.seq)
		},
		"a reader that is terminated": func(s *stalled) {
			s.Exec("SELECT pg_terminate_backend(active_pid) FROM pg_replication_slots WHERE temporary")
			s.readTo(s.seq)
		},
		"a walsender that is terminated": func(s *stalled) {
			const walsender = "FROM pg_stat_activity WHERE backend_type = 'walsender'"
			s.AwaitQuery("WalSenderWriteData", "SELECT replace(wait_event, 'Walsender', 'WalSender') "+walsender)
			s.Exec("SELECT pg_terminate_backend(pid) " + walsender)
			s.readTo(620) // there is something to confirm
			site.Await(s.T, "the end of the session", func() error {
				if log := s.log(); !strings.Contains(log, "takes no confirmations") && !strings.Contains(log, "session failed") {
					return errors.New(log)
				}
				return nil
			})
			s.readTo(s.seq)
		},
		"a restart of Postgres": func(s *stalled) {
			s.Check(s.pg.Stop("fast"))
			s.Check(s.pg.Start(s.T.Context()))
			s.readTo(s.seq)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newStalled(t, "2MiB")
			s.Exec(s.insert(600, 30_000)) // 300 kB of WAL, and 18 MB of result
			s.write(25)
			s.start()
			s.readTo(1)
			s.AwaitQuery("true", "SELECT count(*) > 0 FROM pg_stat_activity WHERE wait_event = 'ClientWrite' AND query LIKE '/* walferry:changes%'")
			if s.Query(files) == "0" {
				t.Fatal("the reader has no temporary file")
			}
			then(s)
			s.AwaitQuery("0", copies)
			s.AwaitQuery("0", files)
		})
	}
}

// The session outlives an outage of the broker.
func TestABacklogThatGrowsDuringASession(t *testing.T) {
	t.Parallel()
	s := newStalled(t, "4MiB")
	s.start()
	s.write(1)
	s.readTo(s.seq)
	s.write(80)
	s.awaitStatus(`(?s)("confirmed_lag_bytes": ?[6-9]\d{6}.*){2}`, "--json") // the command has seen it, and so has the bridge
	s.readTo(1500)
	s.awaitStatus(`backlog +catching up: [\d.]+ .iB of WAL left`)
	s.readTo(s.seq)
}
