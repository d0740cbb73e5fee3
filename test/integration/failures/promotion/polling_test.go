package promotion

import (
	"bytes"
	"errors"
	"fmt"
	"regexp"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/site"
)

const setBack = "the progress in Postgres is older than its copy"

// publishWhatIsLost lets a poller publish b1, which the standby server does not get. It waits for the copy of that progress.
func (c *cluster) publishWhatIsLost() {
	c.T.Helper()
	c.detach()
	c.Write("b1")
	c.Expect("a1 b1")
	site.Await(c.T, "the copy of the progress", func() error {
		var stored []byte
		brokers.ReadKafka(c.T, site.Kafka(c.T), brokers.Topic(c.Name+"-state"), func(r *kgo.Record) {
			if bytes.HasSuffix(r.Key, []byte("/poll/1")) {
				stored = r.Value
			}
		})
		const writes = "SELECT writes FROM walferry_poll.pollers"
		now := c.Query(writes)
		if now == c.on(c.standby).Query(writes) || !regexp.MustCompile(`"writes":`+now+`\b`).Match(stored) {
			return fmt.Errorf("it is %s, and the progress has %s writes", stored, now)
		}
		return nil
	})
}

func TestAPollerRecoversFromACrashWithLag(t *testing.T) {
	c := newClusterOf(t, site.Polling, brokers.Kafka)
	instances := []*site.Process{c.lead("--recover"), c.standBy("--recover")}
	c.publishWhatIsLost()
	c.failOver()
	c.Write("a2")
	c.expectLast("a2")
	site.Await(t, "the condition of WalferryRecovered", func() error {
		if gauge(c.Site, instances[0], "recovery_timestamp_seconds")+gauge(c.Site, instances[1], "recovery_timestamp_seconds") == "" {
			return errors.New("no instance has recovered")
		}
		return nil
	})
	c.AwaitDo(0, "status", "flowing")
	expectRunning(instances...)
}

func TestAPollerWithoutTheFlagExitsAfterACrashWithLag(t *testing.T) {
	c := newClusterOf(t, site.Polling, brokers.Kafka)
	leader := c.lead()
	c.publishWhatIsLost()
	c.failOver()
	leader.Exit(67, setBack, "walferry repair")
}

func TestAPollerDoesNotRecoverBesideAnotherPrimary(t *testing.T) {
	c := newClusterOf(t, site.Polling, brokers.Kafka)
	c.list(c.primary, c.standby)
	leader := c.lead("--recover")
	c.publishWhatIsLost()
	leader.Kill() // the next instance must wait until this one's claim has expired
	c.failOver()
	c.Write("a2")
	second := c.Run("--recover")
	second.AwaitOutput("says that it leads")
	c.Check(c.primary.Start(t.Context()))
	second.AwaitOutput("the recovery waits, because the DSN reaches two primaries")
	c.Expect("a1 b1")

	c.Check(c.primary.Stop("fast"))
	c.expectLast("a2")
}

func TestACopyOfAPolledDatabaseDoesNotTakeTheDeployment(t *testing.T) {
	c := newClusterOf(t, site.Polling, brokers.Kafka)
	original := c.lead()
	c.AwaitQuery("true", "SELECT writes > 0 FROM walferry_poll.pollers")
	c.promoteBeside()
	copied := c.onStandby()
	copied.Write("x1")
	p := copied.Run("--recover")
	p.AwaitState("waiting", nameOf(original), guide)

	c.Write("a2") // the copy now has a gap
	p.Exit(67, "seems to be a copy", nameOf(original), guide)
	c.Write("a3")
	c.Expect("a1 a2 a3")
	expectRunning(original)
}

func TestAPollerThatCannotReadTheTimeline(t *testing.T) {
	c := newClusterOf(t, site.Polling, brokers.Kafka)
	c.Exec(`CREATE ROLE blind LOGIN IN ROLE pg_read_all_data, pg_write_all_data;
		REVOKE EXECUTE ON FUNCTION pg_walfile_name FROM PUBLIC`)
	edit(c.Site, c.Path, "//postgres@", "//blind@")
	leader := c.lead("--recover")
	c.Do(0, "doctor", "the server does not tell its timeline")
	c.publishWhatIsLost()
	c.failOver()
	leader.Exit(67, setBack)
}
