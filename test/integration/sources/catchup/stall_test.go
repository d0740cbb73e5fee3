package catchup

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// stalled is a walferry that writes to a pipe, and so stands still until the test reads.
type stalled struct {
	*lab
	process  *site.Process
	out      *os.File
	lines    *bufio.Scanner
	read     int      // the highest seq so far
	records  []string // the first line of each event
	repeated int      // the other lines
}

func ownAdmin(t *testing.T) string { return "\nadmin: {listen: '" + servers.HeldAddr(t) + "'}" }

// toSmallPipe returns the sections of a walferry that buffers little.
func toSmallPipe(t *testing.T) string {
	return "sink: {file: '-', max_record: 64KiB, max_buffered: 256KiB}" + ownAdmin(t)
}

func newStalled(t *testing.T, after string) *stalled {
	return &stalled{lab: newLab(t, newest, nil, "catch_up: auto, shutdown_grace: 1s, catch_up_after: "+after, toSmallPipe(t))}
}

func (s *stalled) start(args ...string) {
	out, in, err := os.Pipe()
	s.Check(err)
	s.T.Cleanup(func() { s.Check(out.Close()) })
	cmd := exec.Command(site.Binary(s.T), append(args, "-c", s.Path)...)
	cmd.Stdout = in
	s.process = site.Launch(s.T, cmd, io.Discard)
	s.Check(in.Close())
	s.out = out
	s.lines = bufio.NewScanner(out)
}

var seqPattern = regexp.MustCompile(`seq\\?" ?: ?(\d+)`)

// readTo reads up to an event.
func (s *stalled) readTo(last int) {
	s.T.Helper()
	for s.read < last {
		if !s.readLine() {
			s.T.Fatalf("the output ends after event %d: %v", s.read, s.lines.Err())
		}
	}
}

// readLine returns false at the end of the output. Without checkpoints, events may repeat, but none may be left out.
func (s *stalled) readLine() bool {
	s.Check(s.out.SetReadDeadline(time.Now().Add(site.Patience)))
	if !s.lines.Scan() {
		return false
	}
	switch seq, _ := strconv.Atoi(string(seqPattern.FindSubmatch(s.lines.Bytes())[1])); {
	case seq > s.read+1:
		s.T.Fatalf("event %d follows %d", seq, s.read)
	case seq > s.read:
		s.read, s.records = seq, append(s.records, s.lines.Text())
	default:
		s.repeated++
	}
	return true
}

func (s *stalled) awaitStatus(pattern string, flags ...string) {
	s.T.Helper()
	site.Await(s.T, "the status", func() error {
		p := s.Start(append([]string{"status"}, flags...)...)
		p.Wait()
		if !regexp.MustCompile(pattern).MatchString(p.Output()) {
			return fmt.Errorf("no %s in %s", pattern, p.Output())
		}
		return nil
	})
}

// A reader waits in the middle of its result, which is larger than the buffers of its socket.
func TestNothingStaysBehind(t *testing.T) {
	const files = "SELECT count(*) FROM pg_ls_tmpdir()"
	for name, then := range map[string]func(s *stalled){
		"a kill":   func(s *stalled) { s.Check(s.process.Cmd.Process.Kill()) },
		"a freeze": func(s *stalled) { s.Check(s.process.Cmd.Process.Signal(syscall.SIGSTOP)) },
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
				if log := s.process.Stderr(); !strings.Contains(log, "takes no confirmations") && !strings.Contains(log, "session failed") {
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
			s.start("run")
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
	s.start("run")
	s.write(1)
	s.readTo(s.seq)
	s.write(80)
	s.awaitStatus(`(?s)("confirmed_lag_bytes": ?[6-9]\d{6}.*){2}`, "--json") // the command has seen it, and so has the bridge
	s.readTo(1500)
	s.awaitStatus(`backlog +catching up: [\d.]+ .iB of WAL left`)
	s.readTo(s.seq)
}

// awaitProcess waits until a query returns the same pid twice in a row, and returns it.
func (l *lab) awaitProcess(query string) string {
	l.T.Helper()
	var found string
	site.Await(l.T, query, func() error {
		before := found
		found = l.Query(query)
		if found == "" || found != before { // a reader may be blocked for only a moment
			return fmt.Errorf("got %q after %q, want the same process twice", found, before)
		}
		return nil
	})
	return found
}

// freeze stops the process that a query returns until the test ends, and returns its pid.
func (l *lab) freeze(query string) string {
	l.T.Helper()
	pid, err := strconv.Atoi(l.awaitProcess(query))
	l.Check(err)
	l.Check(syscall.Kill(pid, syscall.SIGSTOP))
	l.T.Cleanup(func() { l.Check(syscall.Kill(pid, syscall.SIGCONT)) })
	return strconv.Itoa(pid)
}

const (
	// scout is older than its readers, and exists as long as ranges are left.
	scout = `SELECT pid FROM pg_replication_slots JOIN pg_stat_activity ON pid = active_pid WHERE slot_name LIKE 'walferry_catch_up%'
		AND backend_start < (SELECT min(backend_start) FROM pg_stat_activity WHERE query LIKE '/* walferry:changes%')`
	blockedReader = "SELECT pid FROM pg_stat_activity WHERE wait_event = 'ClientWrite' AND query LIKE '/* walferry:changes%'"
)

func TestAReplayOutlivesAFrozenScout(t *testing.T) {
	t.Parallel()
	s := &stalled{lab: newLab(t, newest, nil, "catch_up: auto, catch_up_after: 1MiB, retain: {max_bytes: 1GiB}", toFile+ownAdmin(t))}
	from := s.end()
	s.writeBacklog()
	s.Do(0, "run --until-lsn "+s.end())
	s.start("replay", "--to", "stdout", "--from-lsn", from)
	s.readTo(1)
	pid := s.freeze(scout)
	s.readTo(s.seq)
	s.process.AwaitOutput("pg_terminate_backend(" + pid + ")")
	if s.repeated > 0 {
		t.Errorf("%d events came twice", s.repeated)
	}
}
