package oncall

import (
	"encoding/json"
	"fmt"
	"regexp"
	"syscall"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/testkit/netfault"
	"github.com/walferry/walferry/internal/testkit/site"
)

// holdNextStream keeps the next session from opening its stream, until release is called.
func (s *scene) holdNextStream() (release func()) {
	link := netfault.NewProxy(s.T, addressOf(s.pg))
	s.edit(addressOf(s.pg), link.Listener.Addr().String())
	_, release = link.HoldAt("START_REPLICATION")
	return release
}

// awaitLooks waits until p has looked at its slot n more times. Before each look, it writes WAL
// without events.
func (s *scene) awaitLooks(p *site.Process, n int) {
	s.T.Helper()
	for range n {
		before := statusOf(p).RestartLag
		s.Exec("INSERT INTO other VALUES (1)")
		site.Await(s.T, "a look at the slot", func() error {
			if got := statusOf(p).RestartLag; got == before {
				return fmt.Errorf("still %d bytes", got)
			}
			return nil
		})
	}
}

// awaitLag waits until the status of p, and its page, count the time since an event was written.
func awaitLag(t *testing.T, p *site.Process, written time.Time) {
	t.Helper()
	site.Await(t, "the lag", func() error {
		want := time.Since(written).Seconds()
		if status := statusOf(p); status.Behind < want {
			return fmt.Errorf("got %.1f seconds behind in the state %s, want at least %.1f", status.Behind, status.State, want)
		}
		return nil
	})

	if got := peakOfLag(t, p); got == "0" {
		t.Error("the page shows no lag")
	}
}

// peakOfLag returns the highest lag that the page of p shows.
func peakOfLag(t *testing.T, p *site.Process) string {
	t.Helper()
	_, page := p.Get("/")
	found := regexp.MustCompile(`Seconds behind in the last [^"]*, peak ([^"]*)"`).FindStringSubmatch(page)
	if found == nil {
		t.Fatalf("the page has no chart of the lag:\n%s", page)
	}
	return found[1]
}

// expectNoLag checks the metric, `status` and the page of a leader.
func (s *scene) expectNoLag(p *site.Process) {
	s.T.Helper()
	if got := p.Metric(`walferry_seconds_behind{database="shop"}`); got != "0" {
		s.T.Errorf("the metric has %q seconds, want 0", got)
	}

	var reports []struct {
		Bridge monitor.Status `json:"bridge"`
	}
	s.Env = []string{"SITE_ADMIN=" + p.Admin}
	s.Check(json.Unmarshal([]byte(s.Do(0, "status --json")), &reports))
	if got := reports[0].Bridge.Behind; got != 0 {
		s.T.Errorf("status has %.1f seconds, want 0", got)
	}

	if got := peakOfLag(s.T, p); got != "0" {
		s.T.Errorf("the page has a peak of %s seconds, want 0", got)
	}
}

func TestAStartWithoutEventsShowsNoLag(t *testing.T) {
	t.Parallel()
	s := newScene(t, options{})
	release := s.holdNextStream()
	s.Exec("INSERT INTO other VALUES (1)")

	p := s.Run()
	s.awaitLooks(p, 2)
	if got := statusOf(p); got.State != monitor.Starting || got.Behind != 0 {
		t.Errorf("got %.1f seconds behind in the state %s, want 0 while it starts", got.Behind, got.State)
	}

	release()
	p.AwaitState("streaming")
	s.expectNoLag(p)
}

func TestATakeoverWithoutEventsShowsNoLag(t *testing.T) {
	t.Parallel()
	s := newScene(t, options{})
	leader, standby := s.lead(), s.Run()
	standby.AwaitState("standby")
	s.awaitLooks(standby, 1)
	s.Check(syscall.Kill(leader.PID(), syscall.SIGSTOP))
	s.awaitLooks(standby, 3)

	leader.Kill()
	standby.AwaitState("streaming")
	s.expectNoLag(standby)
}

func TestAStartThatHangsShowsTheLag(t *testing.T) {
	t.Parallel()
	s := newScene(t, options{})
	release := s.holdNextStream()
	defer release()
	s.write("order")
	written := time.Now()

	awaitLag(t, s.Run(), written)
}

func TestAStartDuringAnOutageShowsTheLag(t *testing.T) {
	t.Parallel()
	link := netfault.NewProxy(t, site.Kafka(t)[0])
	s := newScene(t, options{brokers: []string{link.Listener.Addr().String()}, stateInPostgres: true})
	link.HangUp()
	s.write("order")
	written := time.Now()

	awaitLag(t, s.Run(), written)
}

func TestAStartDuringAHaltShowsTheLag(t *testing.T) {
	t.Parallel()
	s := newScene(t, options{})
	first := s.lead()
	s.write("no topic")
	written := time.Now()
	first.AwaitState("failed")
	first.Kill()

	second := s.Run()
	second.AwaitState("failed")
	awaitLag(t, second, written)
}
