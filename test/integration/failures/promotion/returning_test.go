package promotion

import (
	"fmt"
	"slices"
	"testing"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

const neverOnIt = "has never been on that"

// failOverAndReturn lets walferry publish a1 from the primary and a2 from the promoted server. The old primary then starts again, and gets x1.
func (c *cluster) failOverAndReturn() (leader *site.Process) {
	c.T.Helper()
	c.list(c.primary, c.standby)
	leader = c.lead("--recover")
	c.awaitReplay()
	c.failOver()
	c.Write("a2")
	c.AwaitDo(0, "status", "flowing")
	c.expectLast("a2")
	c.Check(c.primary.Start(c.T.Context()))
	c.on(c.primary).Write("x1")
	return leader
}

// expectLast waits for an event, and fails if one with the key x has arrived. A crash may repeat earlier events.
func (c *cluster) expectLast(text string) {
	c.T.Helper()
	var got []string
	site.Await(c.T, "the event "+text, func() error {
		got = nil
		for _, m := range c.Broker.Messages() {
			got = append(got, m.Text())
		}
		if !slices.Contains(got, text) {
			return fmt.Errorf("got %s", got)
		}
		return nil
	})
	if text[0] != 'x' && slices.Contains(got, "x1") {
		c.T.Fatalf("got %s, with an event of the wrong server", got)
	}
}

func TestAnOldPrimaryThatReturnsFencesNobody(t *testing.T) {
	withEachSource(t, func(c *cluster) {
		leader := c.failOverAndReturn()
		sessions := leader.Status()["sessions"]
		second := c.standBy()
		c.expectTwoPrimaries(c.primary, c.standby)

		c.list(c.primary)
		c.Do(67, "run", neverOnIt)
		if !c.Source.Polls {
			c.Do(67, "run --recover --until-lsn FF/0", neverOnIt)
		}
		c.Run("--recover").AwaitState("waiting", neverOnIt)
		c.Write("a3")
		c.expectLast("a3")
		if now := leader.Status()["sessions"]; now != sessions {
			c.T.Errorf("the leader has had %v sessions, and %v before the old primary returned", now, sessions)
		}

		leader.Stop()
		c.Write("a4")
		c.expectLast("a4")
		expectRunning(second)
	})
}

func TestWalferryWaitsWhileOnlyAnOldPrimaryAnswers(t *testing.T) {
	withEachSource(t, func(c *cluster) {
		c.failOverAndReturn().Stop()
		p := c.Run()
		p.AwaitState("streaming")
		c.Check(c.standby.Stop("fast"))
		p.AwaitState("waiting", neverOnIt)
		site.Await(c.T, "the condition of WalferryStalled", func() error {
			if got := p.Metric(fmt.Sprintf(`walferry_stalled{database=%q,side="postgres"}`, c.Name)); got != "1" {
				return fmt.Errorf("got %q", got)
			}
			return nil
		})
		for _, command := range []string{"status", "doctor"} {
			c.Do(1, command, "old primary", "only if this one is to stay")
		}

		c.Check(c.standby.Start(c.T.Context()))
		c.Write("a3")
		c.expectLast("a3")
		expectRunning(p)
	})
}

func TestAReturnToTheOldPrimaryOnPurpose(t *testing.T) {
	withEachSource(t, func(c *cluster) {
		c.failOverAndReturn().Stop()
		c.Check(c.standby.Stop("fast"))
		c.DSN = c.primary.DSN(c.Name)
		if c.Source.Polls {
			// The old primary still has the lease from before its crash. Until that expires,
			// a repair must assume that its holder polls there.
			c.AwaitQuery("0", "SELECT count(*) FROM walferry_poll.pollers WHERE expires > clock_timestamp()")
			c.Do(1, "status", "walferry repair")
			c.Do(0, "repair --yes")
		} else {
			c.Do(1, "status", "drop its slot", "init --backfill --accept-gap")
			c.Exec("SELECT pg_drop_replication_slot($1)", c.Name)
			c.Do(0, "init --backfill --accept-gap")
		}
		c.Run()
		c.Write("x2")
		c.expectLast("x1")
		c.expectLast("x2")
		c.AwaitDo(0, "status", "flowing")
	})
}

// Each server has a checkpoint of its own.
func TestWithTheStateInsideAnInstanceKeepsItsServer(t *testing.T) {
	t.Parallel()
	for _, source := range []site.Source{site.WAL, site.Polling} {
		t.Run(source.Name, func(t *testing.T) {
			c := newClusterOf(t, source, kafkaWith(""))
			leader := c.failOverAndReturn()
			c.Exec("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name LIKE 'walferry%'")
			c.Write("a3")
			c.expectLast("a3")
			c.expectTwoPrimaries(c.primary, c.standby)

			c.Check(c.standby.Stop("fast"))
			leader.AwaitState("waiting", "is on the earlier timeline", "restart all instances")
			c.Check(c.standby.Start(t.Context()))
			c.Write("a4")
			c.expectLast("a4")

			leader.Stop()
			c.Run()
			c.expectLast("x1")
		})
	}
}

func TestTwoServersWithOneTimelineNumber(t *testing.T) {
	c := newCluster(t, brokers.Kafka)
	drill, err := c.primary.Standby(t.Context(), servers.StandbyOptions{Slot: "standby2"})
	c.Check(err)
	t.Cleanup(func() { _ = drill.Close() })
	c.list(drill, c.primary, c.standby)
	c.Check(drill.Promote(t.Context()))
	c.on(drill).Write("x1")
	leader := c.Run("--recover")
	c.Write("a1")
	c.Expect("a1")

	// Either server may be that of the drill, so a person must choose.
	leader.Stop()
	c.awaitReplay()
	c.failOver()
	c.Write("a2")
	leader = c.Run("--recover")
	leader.AwaitState("waiting", "two primaries")
	c.Do(1, "repair --yes", "two primaries")
	c.Check(drill.Stop("fast"))
	c.expectLast("a2")
	leader.AwaitState("streaming") // a recovery writes its checkpoint after it has published
	leader.Stop()

	// Now the history of the checkpoint's timeline tells them apart.
	c.Check(drill.Start(t.Context()))
	c.Run()
	c.Write("a3")
	c.expectLast("a3")
	c.expectTwoPrimaries(drill, c.standby)
	c.list(drill)
	c.Do(67, "run", "another standby was promoted")
}
