//go:build faults

package faults

import (
	"fmt"
	"syscall"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/testkit/world"
)

// instances are two processes of one world: one has the slot, the other waits for it.
type instances struct {
	f               *faultRun
	leader, standby *world.Command
}

// What a process logs as it becomes one or the other.
const (
	leading = "streaming"
	waiting = "the slot is active elsewhere, waiting for it"
)

// startBoth starts two processes together and waits until they have come to terms.
func (f *faultRun) startBoth(w *world.World) *instances {
	f.Helper()
	p := &instances{f, w.Daemon(""), w.Daemon("")}
	world.Await(f.T, "a leader and a standby", func() error {
		if len(p.leader.LogLines(leading)) == 0 {
			p.swap()
		}
		if n, m := len(p.leader.LogLines(leading)), len(p.standby.LogLines(waiting)); n != 1 || m != 1 {
			return fmt.Errorf("%d stream, %d wait", n, m)
		}
		return nil
	})
	return p
}

func (p *instances) swap() { p.leader, p.standby = p.standby, p.leader }

// logsAgain returns a function that waits until a process has logged a message once more than now.
func logsAgain(t *testing.T, c *world.Command, message string) (await func()) {
	before := len(c.LogLines(message))
	return func() {
		t.Helper()
		world.AwaitWithin(t, world.Patience, fmt.Sprintf("the process to log %q", message), func() error {
			if len(c.LogLines(message)) == before {
				return fmt.Errorf("its log is\n%s", c.Stderr())
			}
			return nil
		})
	}
}

// twoBridges starts two processes together, lets them be for a while, and kills the one that has the slot, again and again.
func twoBridges(f *faultRun) {
	w := world.New(f.T, world.Newest(f.T), nil)
	l := f.load(w)
	p := f.startBoth(w)
	l.More(1000)
	if n, m := len(p.leader.LogLines(leading)), len(p.standby.LogLines(leading)); n != 1 || m != 0 || len(p.standby.LogLines(waiting)) != 1 {
		f.Errorf("%d and %d sessions, want 1 and 0: they take the slot from each other", n, m)
	}
	longest := time.Duration(0)
	for range 10 {
		l.More(f.random.IntN(100))
		streams := logsAgain(f.T, p.standby, leading)
		p.leader.Kill()
		killed := time.Now()
		streams()
		longest = max(longest, time.Since(killed))
		f.recovered(w, killed, w.Postgres().InsertLSN())
		p.leader, p.standby = p.standby, w.Daemon("")
		world.Await(f.T, "the new process to wait", func() error {
			if len(p.standby.LogLines(waiting)) == 0 {
				return fmt.Errorf("its log is\n%s", p.standby.Stderr())
			}
			return nil
		})
	}
	f.note("10 takeovers, the longest after %s", short(longest))
	f.within("a takeover after kill -9", longest, 3*time.Second)
	f.verify(l)
}

// freezeLeader freezes the process that has the slot until the other has taken over and published, and thaws it, ten times.
func freezeLeader(f *faultRun) {
	const timeout = 4 * time.Second // wal_sender_timeout
	w := world.New(f.T, world.Newest(f.T), func(cfg *config.Config) { senderTimeout(cfg, timeout) })
	l := f.load(w)
	l.Interleaved = true
	p := f.startBoth(w)
	longest := time.Duration(0)
	for range 10 {
		l.More(f.random.IntN(100))
		streams := logsAgain(f.T, p.standby, leading)
		signal(p.leader, syscall.SIGSTOP)
		frozen := time.Now()
		streams()
		longest = max(longest, time.Since(frozen))
		f.recovered(w, frozen, w.Postgres().InsertLSN())
		l.More(f.random.IntN(100))
		resigns := logsAgain(f.T, p.leader, waiting)
		signal(p.leader, syscall.SIGCONT)
		resigns()
		p.swap()
	}
	f.note("10 frozen and thawed, the longest takeover after %s", short(longest))
	f.within("a takeover from a frozen process", longest, timeout+2*time.Second)
	f.verify(l)
}

func signal(c *world.Command, s syscall.Signal) {
	c.T.Helper()
	if err := c.Cmd.Process.Signal(s); err != nil {
		c.T.Fatal(err)
	}
}
