package scenarios

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/testkit/site"
)

var (
	reloads     = flag.Int("reloads", 4, "how often TestReloadsAndPausesUnderLoad changes the configuration")
	pauses      = flag.Int("pauses", 2, "how often TestReloadsAndPausesUnderLoad pauses")
	bridgeKills = flag.Int("bridge-kills", 3, "how often TestKills kills the bridge")
	brokerKills = flag.Int("broker-kills", 1, "how often TestKills kills the broker")
)

func TestReloadsAndPausesUnderLoad(t *testing.T) {
	inEachCell(t, reloadAndPause)
	inCell(t, site.Marking, toFile, reloadAndPause)
	exactlyOnce := site.WAL
	exactlyOnce.Name, exactlyOnce.Keys.Top = "exactly_once", "delivery: exactly_once"
	inCell(t, exactlyOnce, toKafka, reloadAndPause)
}

func reloadAndPause(c *cell) {
	c.open()
	c.SetUp(site.Keys{Database: "drain_timeout: 59s"})
	rate := 100
	if c.slow { // a pause would time out behind a growing backlog
		rate = 20
	}
	load, bridge := c.Load(site.InsertOutbox, rate), c.Run()
	for n := range *reloads {
		site.AwaitMore(bridge)
		c.Use(site.Keys{Database: fmt.Sprintf("drain_timeout: %ds", 60+n)})
		bridge.Reload("applied")
	}
	site.AwaitMore(bridge)
	restarts := strings.Count(bridge.Output(), "the bridge starts again with the new configuration")
	if sessions := count(bridge, "sessions"); restarts != *reloads || sessions <= *reloads {
		c.T.Errorf("got %d restarts and %d sessions after %d reloads", restarts, sessions, *reloads)
	}

	other := c.Run()
	for range *pauses {
		site.AwaitMore(bridge, other)
		c.Do(0, "pause", "paused: no walferry publishes")
		before := len(c.Payloads())
		bridge.AwaitState("paused")
		other.AwaitState("paused")
		c.AwaitQuery("true", "SELECT count(*) > $1::int + 50 FROM outbox", c.Query("SELECT count(*) FROM outbox"))
		if got := len(c.Payloads()); got != before {
			c.T.Fatalf("got %d events during a pause", got-before)
		}
		c.Do(0, "resume", "resumed")
	}
	site.AwaitMore(bridge, other)
	proof := load.Prove(c.Payloads)
	// JetStream would hide an event that is sent twice, but the bridge counts it.
	if sent := count(bridge, "events") + count(other, "events"); len(proof.Duplicated) > 0 || sent > proof.Committed {
		c.T.Errorf("%d events were sent: %v", sent, proof)
	}
	if got := count(bridge, "sessions") + count(other, "sessions"); got <= *reloads+*pauses {
		c.T.Errorf("got %d sessions after %d reloads and %d pauses", got, *reloads, *pauses)
	}
	bridge.Stop()
	other.Stop()
}

// count returns a number in the status of a bridge.
func count(bridge *site.Process, field string) int {
	return int(bridge.AwaitStatus()[field].(float64))
}

func TestKills(t *testing.T) {
	inEachCell(t, func(c *cell) {
		crashes, crash := 0, func() {}
		if c.startBreakable == nil {
			c.open()
		} else {
			crashes = *brokerKills
			c.Broker, crash = c.startBreakable(c.Site)
		}
		c.SetUp()
		load, random, bridge := c.Load(site.InsertOutbox, 200), rand.New(rand.NewPCG(1, 2)), c.Run()
		for _, kill := range random.Perm(*bridgeKills + crashes) {
			site.AwaitMore(bridge)
			<-time.After(time.Duration(random.IntN(1000)) * time.Millisecond) // anywhere between two checkpoints
			if kill < crashes {
				crash()
			} else {
				bridge.Kill()
				bridge = c.Run()
			}
		}
		site.AwaitMore(bridge)
		load.Stop()
		if !c.Source.Polls {
			c.CaughtUp()
		}
		if proof := load.Prove(c.Payloads); c.deduplicates && len(proof.Duplicated) > 0 {
			c.T.Errorf("got %v, want no duplicates", proof)
		}
	})
}
