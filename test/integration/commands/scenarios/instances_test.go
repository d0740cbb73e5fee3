package scenarios

import (
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// pair starts a leader and a standby, and waits until a command that reaches neither lists both.
func (c *cell) pair() (leader, standby *site.Process) {
	c.T.Helper()
	leader = c.stream()
	standby = c.Run()
	standby.AwaitState("standby")
	c.Write("a1")
	c.Expect("a1")
	c.AwaitDo(0, "status", c.Name+": flowing\n", nameOf(leader)+": leader, admin "+leader.Admin, nameOf(standby)+": standby, admin "+standby.Admin)
	return leader, standby
}

func nameOf(p *site.Process) string {
	host, _ := os.Hostname() // walferry ignores the error too
	return fmt.Sprintf("pid %d on %s", p.PID(), host)
}

// A reload of one instance shows everywhere, and `walferry reload` reaches both.
func instances(c *cell) {
	c.SetUp()
	c.Do(1, "reload", "no instance is known to run")
	c.Do(exitUsage, "status --database other", "has no database")
	leader, standby := c.pair()
	c.AwaitDo(0, "status --database "+c.Name+" --admin-listen "+standby.Admin, "role leader, ready true, "+nameOf(leader), " 1 event\n")

	c.Use(site.Keys{Table: "headers: {kind: type}"})
	c.Do(0, "status", "is not that of this command")
	leader.Reload("applied")
	c.AwaitDo(0, "status", "different configurations", "walferry reload")
	c.AwaitDo(1, "doctor", "different configurations", nameOf(standby))
	c.Do(0, "reload", nameOf(leader)+": unchanged", nameOf(standby)+": applied")
	if said := c.Do(0, "status"); strings.Contains(said, "walferry reload") {
		c.T.Errorf("status still asks for a reload:\n%s", said)
	}

	c.Use(site.Keys{Table: "headers: {kind: type}}, {table: missing"})
	c.Do(1, "reload --json", `"result": "failed"`, "missing")
	c.Use(site.Keys{Table: "headers: {kind: type}"})
	c.Do(0, "status", "the last reload of "+nameOf(leader)+" has failed", "the last reload of "+nameOf(standby)+" has failed", "missing")

	leader.Stop()
	c.Write("a2")
	c.Expect("a1 a2")
	if got := c.Broker.Messages()[1]; got.Headers["kind"] != "placed" {
		c.T.Errorf("got %+v after the takeover, want the header kind", got)
	}
	if said := c.AwaitDo(0, "status", nameOf(standby)+": leader"); strings.Contains(said, nameOf(leader)) {
		c.T.Errorf("status lists an instance that has stopped:\n%s", said)
	}
}

// awaitBehind waits until `status` has a lag, which must be at least the time since an event was written.
func (c *cell) awaitBehind(code int, written time.Time) {
	c.T.Helper()
	site.Await(c.T, "the lag", func() error {
		var reports []struct {
			Behind *float64 `json:"seconds_behind"`
		}
		want := time.Since(written).Seconds()
		c.Check(json.Unmarshal([]byte(c.Do(code, "status --json")), &reports))
		switch got := reports[0].Behind; {
		case got == nil:
			return errors.New("it is unknown")
		case *got < want:
			c.T.Errorf("got %.1f seconds behind, want at least %.1f", *got, want)
		}
		return nil
	})
}

// A halt has one name and one cause wherever one asks, and its events count as waiting.
func oneVerdict(c *cell) {
	c.SetUp(small)
	leader, standby := c.pair()
	c.Write("b1!")
	written := time.Now()
	leader.AwaitState("failed")
	standby.AwaitState("failed")
	for _, said := range c.AwaitCause("halted: event ", leader, standby) {
		if other := regexp.MustCompile(`\bfailed\b|stalled|flowing|\bpoison `).FindString(said); other != "" {
			c.T.Errorf("the halt is also called %q:\n%s", other, said)
		}
	}
	c.awaitBehind(1, written)
	leader.Kill()
	standby.Kill()
	c.awaitBehind(1, written)
}

// A frozen leader keeps its slot, and its record says that nothing waits.
func TestAFrozenLeaderHidesNoLag(t *testing.T) {
	t.Parallel()
	for _, b := range allBrokers {
		if b.name == "nats" || b.name == "webhook" { // the two kinds of signs of life
			inCell(t, site.WAL, b, frozenLeader)
		}
	}
}

func frozenLeader(c *cell) {
	c.open()
	c.SetUp()
	leader, standby := c.pair()
	c.awaitDelivered("a1")
	c.Check(syscall.Kill(leader.PID(), syscall.SIGSTOP))
	c.Write("a2")
	c.awaitBehind(0, time.Now())
	c.AwaitDo(1, "status", nameOf(leader)+", is silent")
	leader.Kill()
	c.Expect("a1 a2")
	c.AwaitDo(0, "status", c.Name+": flowing\n", nameOf(standby)+": leader", nameOf(leader)+": silent")
}

var outages = flag.String("outages", "nats", "the brokers that TestAnOutageHasOneCause stops, as a `regexp`; each cell starts servers of its own")

func TestAnOutageHasOneCause(t *testing.T) {
	t.Parallel()
	for _, source := range allSources {
		for _, b := range allBrokers {
			if regexp.MustCompile(*outages).MatchString(b.name) {
				inCell(t, source, b, outage)
			}
		}
	}
}

func outage(c *cell) {
	c.Broker, _ = c.startBreakable(c.Site)
	c.SetUp()
	leader, standby := c.pair()
	c.awaitDelivered("a1")
	thaw := brokers.Freeze(c.Site, c.Broker)
	c.Write("a2")
	if !c.lettersInPostgres() {
		c.checkOutageOfStore(leader, standby)
	}
	for _, said := range c.AwaitCause(" cannot be reached: ", leader, standby) {
		if strings.Contains(said, "pg_terminate_backend") || strings.Contains(said, "flowing") {
			c.T.Errorf("got advice against a healthy backend, or a second verdict:\n%s", said)
		}
		if c.lettersInPostgres() == strings.Contains(said, "the list of instances is in ") {
			c.T.Errorf("got the following, want the instances to be unknown if and only if the broker keeps them:\n%s", said)
		}
	}
	thaw()
	c.AwaitDo(0, "status", c.Name+": flowing\n", ": leader, admin", ": standby, admin")
}

// checkOutageOfStore checks that each answer begins with the outage of a broker that keeps the state. That has just begun, and a2 waits.
func (c *cell) checkOutageOfStore(leader, standby *site.Process) {
	c.T.Helper()
	status := c.Start("status", "--admin-listen", leader.Admin) // the leader has not noticed it yet
	code := status.Wait()
	if verdict, _, _ := strings.Cut(status.Stdout(), "\n"); code != 1 || !strings.Contains(verdict, " cannot be reached: ") {
		c.T.Errorf("status: got %q and the exit code %d, want the outage and 1", verdict, code)
	}
	if strings.Contains(status.Stdout(), "events wait, and") { // WAL that is not confirmed need not have any
		c.T.Errorf("status claims that events wait:\n%s", status.Stdout())
	}

	unavailable := regexp.MustCompile(`why +(topic|bucket) \S+ of [\w ]+ is not available`)
	if said := c.Do(1, "find --timeout 5s "+c.IDOf("a2")); !unavailable.MatchString(said) {
		c.T.Errorf("find does not begin with the outage:\n%s", said)
	}

	var page string
	site.Await(c.T, "a stall on the standby's page", func() error {
		if _, page = standby.Get("/"); !strings.Contains(page, "Stalled: events wait") {
			return errors.New("it shows none")
		}
		return nil
	})
	namesBroker := regexp.MustCompile(`Kafka|NATS|JetStream|broker`) // the reason may also be the error of its own attempt to lead
	if first := regexp.MustCompile(`class="reason">.*`).FindString(page); !namesBroker.MatchString(first) {
		c.T.Errorf("the standby's page does not begin with the outage: %s", first)
	}
}
