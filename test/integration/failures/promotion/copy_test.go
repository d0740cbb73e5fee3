package promotion

import (
	"strings"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/site"
)

const guide = "docs/guides/moving.md#run-a-copy-beside-the-original"

func TestACopyDoesNotTakeTheDeployment(t *testing.T) {
	t.Parallel()
	for name, broker := range map[string]func(*site.Site) site.Broker{
		"kafka": brokers.Kafka, "nats": brokers.JetStream, "state on a third server": kafkaWith(site.New(t).DSN),
	} {
		t.Run(name, func(t *testing.T) {
			c := newCluster(t, broker)
			original := c.lead()
			c.detach()
			c.Write("a2")
			c.Check(c.standby.Promote(t.Context()))
			copied := c.onStandby()
			copied.Write("x1")

			for line, code := range map[string]int{"run": 67, "init": 67, "status": 1, "doctor": 1, "repair --dry-run": 0, "init --accept-gap --timeout 10s": 1} {
				copied.Do(code, line, nameOf(original), guide)
			}
			var attempts []*site.Process
			for _, line := range []string{"run --recover", "repair --yes", "init --accept-gap --timeout 5m", "init --accept-gap --backfill"} {
				attempts = append(attempts, copied.Start(strings.Fields(line)...))
			}
			for _, p := range attempts {
				p.Exit(67, "seems to be a copy", nameOf(original), guide)
			}

			c.Write("a3")
			c.Expect("a1 a2 a3")
			if sessions := original.AwaitState("streaming")["sessions"]; sessions != 1.0 || c.lostWAL() != nil {
				t.Errorf("the original has had %v sessions, and reports %v", sessions, c.lostWAL())
			}

			edit(copied.Site, copied.Path, "name: "+c.Name, "name: staging", c.Name+".{", c.Name+"staging.{")
			copied.Do(0, "init --no-backfill")
			copied.Run()
			copied.Write("x2")
			copied.Do(0, "tail --since 1h --count 1", c.Name+"staging.order", `"x2"`)
			c.Expect("a1 a2 a3")
		})
	}
}

// Each case logs the time from the start of an instance on the new primary to its first event.
func TestARealFailoverIsOnlyDelayed(t *testing.T) {
	t.Parallel()
	for name, fault := range map[string]func(*cluster, *site.Process){
		"the connections are closed": func(*cluster, *site.Process) {},
		"the leader crashes too":     func(_ *cluster, leader *site.Process) { leader.Kill() },
		"the server is silent":       func(c *cluster, _ *site.Process) { c.proxy.BlackHole() },
	} {
		t.Run(name, func(t *testing.T) {
			c := newCluster(t, brokers.Kafka)
			leader := c.lead("--recover")
			c.awaitReplay()
			fault(c, leader)
			c.Check(c.primary.Stop("immediate"))
			c.Check(c.standby.Promote(t.Context()))
			promoted := c.onStandby()
			promoted.Write("a2")

			began := time.Now()
			p := promoted.Run("--recover")
			c.Expect("a1 a2")
			t.Logf("the first event arrived after %.1f s", time.Since(began).Seconds())
			p.AwaitState("streaming")
		})
	}
}
