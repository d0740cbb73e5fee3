package catchup

import (
	"cmp"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

// scenario is a server, and what happens to it while a backlog is read.
type scenario struct {
	quick    bool
	version  string // of Postgres; "" is the newest
	settings map[string]string
	role     []string    // if not nil, walferry is the role bridge, which has the least rights and what these statements add
	before   string      // a statement before the backlog
	after    string      // catch_up_after; "" is 1MiB
	backlog  func(*race) // nil is writeBacklog
	during   func(*race) // called when both bridges have started
	says     string      // in the log of auto
	doctor   string      // in the output of doctor
}

// race is two bridges that read the same backlog at the same time, each with a slot of its own. Neither has checkpoints, which would
// hide duplicates.
type race struct {
	*lab
	off, auto *stalled
	segments  []segment // after writeSegments
}

func TestNeverWorseThanTheStream(t *testing.T)                 { runScenarios(t, true) }
func TestNeverWorseThanTheStreamUnderOtherLimits(t *testing.T) { runScenarios(t, false) }

func runScenarios(t *testing.T, quick bool) {
	for name, s := range scenarios() {
		if s.quick != quick {
			continue
		}
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newRace(t, s)
			if s.during != nil {
				s.during(r)
			}
			r.readTo(r.seq)
			r.judge()
			r.auto.process.AwaitOutput(s.says)
		})
	}
}

// writeBacklog writes a transaction that is larger than the buffers of a socket, and 2.5 MB of WAL with small ones.
func (l *lab) writeBacklog() {
	l.Exec(l.insert(600, 30_000))
	l.write(25)
}

func newRace(t *testing.T, s scenario) *race {
	keys := "catch_up: auto, catch_up_after: " + cmp.Or(s.after, "1MiB")
	l := newLab(t, cmp.Or(s.version, newest), s.settings, keys, toPipe)
	r, dsn := &race{lab: l, off: &stalled{lab: l}, auto: &stalled{lab: l}}, l.DSN
	if s.role != nil {
		l.Exec("CREATE ROLE bridge LOGIN REPLICATION IN ROLE pg_read_all_data;" + strings.ReplaceAll(strings.Join(s.role, ";"), "$NAME", l.Name))
		dsn = l.DSNOf("bridge")
	}
	if s.before != "" {
		l.Exec(s.before)
	}
	if s.version == "17" { // synchronized_standby_slots applies to failover slots, and a copy is none
		l.Exec("SELECT pg_drop_replication_slot('reference'), pg_create_logical_replication_slot('reference', 'pgoutput', false, false, true)")
	}
	l.configure(dsn, "$NAME", keys, toSmallPipe(t))
	if s.doctor != "" {
		doctor := l.Start("doctor")
		doctor.Wait() // other checks may dislike the scenario
		_, line, _ := strings.Cut(doctor.Output(), "catch-up")
		if !strings.Contains(line, s.doctor) {
			t.Errorf("doctor does not say %q of the catch-up", s.doctor)
		}
	}
	if s.backlog != nil {
		s.backlog(r)
	} else {
		l.writeBacklog()
	}
	auto := l.Path
	l.Path = filepath.Join(l.Dir, "off.yaml")
	l.configure(dsn, "reference", "catch_up: off", toSmallPipe(t))
	r.off.start("run")
	r.off.process.AwaitOutput("streaming")
	l.Path = auto
	r.auto.start("run")
	return r
}

func (r *race) readTo(last int) {
	r.T.Helper()
	r.off.readTo(last)
	r.auto.readTo(last)
}

// judge stops the bridges, and compares what they have done.
func (r *race) judge() {
	for _, s := range []*stalled{r.off, r.auto} {
		r.Check(s.process.Cmd.Process.Signal(syscall.SIGTERM))
		for s.readLine() {
		}
		s.process.Wait()
		// With few connections, a periodic task of one bridge can delay the start of the other. No catch-up has begun by then.
		_, log, started := strings.Cut(s.process.Stderr(), `"message":"streaming"`)
		if !started {
			r.T.Errorf("%s has never streamed", s.Name)
		}
		if failed := strings.Count(log, "session failed"); failed > 0 {
			r.T.Errorf("%s: %d sessions have failed", s.Name, failed)
		}
	}
	r.same(strings.Join(r.auto.records, "\n")+"\n", strings.Join(r.off.records, "\n")+"\n")
	if r.auto.repeated > r.off.repeated {
		r.T.Errorf("got %d duplicates, and %d from the stream", r.auto.repeated, r.off.repeated)
	}
	if got := r.Query("SELECT wal_status FROM pg_replication_slots WHERE slot_name = $1", r.Name); got != "reserved" && got != "extended" {
		r.T.Errorf("the slot is %s", got)
	}
}
