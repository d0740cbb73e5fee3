package synchronous

import (
	"flag"
	"fmt"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
	"github.com/walferry/walferry/internal/testkit/world"
)

var openFor = flag.Duration("open", 50*time.Second, "how long a transaction stays open; a stall is reported after 40 s")

// otherDatabase returns a database that walferry does not read.
func (c *cluster) otherDatabase() *site.Site {
	other := &site.Site{T: c.T, DSN: c.primary.DSN("postgres")}
	other.Exec("CREATE TABLE IF NOT EXISTS accounts (n int)")
	return other
}

// awaitUpdates waits until walferry has sent a few more status updates.
func (c *cluster) awaitUpdates() {
	const last = "SELECT coalesce(max(reply_time), 'epoch') FROM pg_stat_replication WHERE application_name LIKE 'walferry%'"
	for range 3 {
		c.AwaitQuery("true", "SELECT ("+last+") > $1", c.Query(last))
	}
}

// awaitCheckpoint waits until p has passed all that is committed now.
func (c *cluster) awaitCheckpoint(p *site.Process) {
	c.T.Helper()
	end := c.Query("SELECT pg_current_wal_lsn()")
	site.Await(c.T, "a checkpoint", func() error {
		at, _ := p.Status()["checkpoint_lsn"].(string)
		if at == "" || c.Query("SELECT $1::pg_lsn >= $2::pg_lsn", at, end) != "true" {
			return fmt.Errorf("got %q, want %s", at, end)
		}
		return nil
	})
}

func TestAConfirmationReleasesNoCommit(t *testing.T) {
	t.Parallel()
	for _, version := range world.OldestAndNewest(servers.PostgresVersions()) {
		t.Run(version, func(t *testing.T) {
			c := newCluster(t, version, "*", brokers.Kafka)
			c.usePlainRole()
			c.Exec("ALTER ROLE plain SET wal_sender_timeout = '6s'")
			other := c.otherDatabase()
			p := c.Run()
			c.Write("a1")
			c.CaughtUp()

			c.stopStandby()
			returned := c.commit(other, "INSERT INTO accounts VALUES (1)")
			c.Write("a2")
			c.Expect("a1 a2")
			c.awaitCheckpoint(p)
			c.awaitUpdates()
			mustWait(t, returned)
			c.Do(1, "doctor", "no standby server is connected")
			p.Stop()
			p = c.Run()
			p.AwaitState("streaming")
			c.awaitUpdates()
			mustWait(t, returned)

			c.startStandby()
			c.Check(<-returned)
			c.CaughtUp()
			c.Expect("a1 a2")
			c.Do(0, "doctor")
			if got := c.gauge(p, "synchronous_standby"); got != "0" {
				t.Errorf("got the gauge %q, want 0", got)
			}
		})
	}
}

func TestTheListChangesWhileCommitsWait(t *testing.T) {
	c := newCluster(t, newest, "s1", brokers.Kafka)
	c.Exec("ALTER DATABASE " + c.Name + " SET wal_sender_timeout = '6s'")
	other := c.otherDatabase()
	p := c.Run()
	p.AwaitState("streaming")
	c.stopStandby()
	passed := c.commit(other, "INSERT INTO accounts VALUES (1)")
	c.CaughtUp() // so a heartbeat with the slot's position would release it
	withEvent := c.commit(c.Site, insert("a1"))
	later := c.commit(other, "INSERT INTO accounts VALUES (2)")
	c.setNames("*")
	c.awaitWait(p, "standby", "")
	c.awaitUpdates()
	p.Stop()
	mustWait(t, passed, withEvent, later)

	c.Run()
	c.startStandby()
	for _, returned := range []<-chan error{passed, withEvent, later} {
		c.Check(<-returned)
	}
	c.Expect("a1")
	c.CaughtUp()
}

// Without a broker that can be read back, tail streams from a copy of the slot.
func TestACopyOfTheSlotReleasesNoCommit(t *testing.T) {
	c := newCluster(t, newest, "*", brokers.Webhook)
	c.Exec("ALTER DATABASE " + c.Name + " SET wal_sender_timeout = '6s'")
	other := c.otherDatabase()
	tail := c.Start("tail")
	tail.AwaitOutput("following")
	c.stopStandby()
	returned := c.commit(other, "INSERT INTO accounts VALUES (1)")
	c.Write("a1")
	tail.AwaitOutput("a1")
	c.awaitUpdates()
	mustWait(t, returned)
}

func TestAnOpenTransactionDelaysOnlyTheConfirmation(t *testing.T) {
	t.Parallel()
	for name, broker := range map[string]func(*site.Site) site.Broker{"kafka": brokers.Kafka, "webhook": brokers.Webhook} {
		t.Run(name, func(t *testing.T) {
			c := newCluster(t, newest, "*", broker)
			c.Write("a0")
			start := c.Query("SELECT pg_current_wal_insert_lsn()")
			rollBack := c.openTransaction()
			opened := time.Now()
			leader := c.Run()
			leader.AwaitState("streaming")
			follower := c.Run()
			follower.AwaitState("standby")
			c.Write("a1")
			c.Expect("a0 a1")

			c.Do(0, "find "+c.IDOf("a0"), "delivered")
			c.Do(0, "repair")
			c.Do(0, "prune --keep 1ms", "deleted 1 row") // a1 is younger than the open transaction
			c.Do(0, "run --until-lsn "+c.Query("SELECT pg_current_wal_lsn()"), "the slot's holder")
			for tick := time.Tick(time.Second); time.Since(opened) < *openFor; <-tick {
				for _, p := range []*site.Process{leader, follower} {
					if status := p.AwaitStatus(); status["ready"] != true {
						t.Fatalf("an instance is not ready: %v", status)
					}
				}
			}
			c.Do(0, "status", "flowing")
			c.Do(0, "doctor")
			if c.Query("SELECT confirmed_flush_lsn >= $1 FROM pg_replication_slots WHERE slot_name = $2", start, c.Name) == "true" {
				t.Error("the slot has passed the open transaction, so this test shows nothing")
			}

			leader.Stop()
			c.Write("a2")
			c.Expect("a0 a1 a2")
			follower.Stop()
			c.Write("a3")
			c.Do(0, "run --until-lsn "+c.Query("SELECT pg_current_wal_lsn()"))
			c.Expect("a0 a1 a2 a3")

			c.Run()
			rollBack()
			c.CaughtUp()
			c.Expect("a0 a1 a2 a3")
		})
	}
}

func TestKeepDeletesBesideAnOpenTransaction(t *testing.T) {
	c := newCluster(t, newest, "*", brokers.Kafka, site.Keys{Database: "keep: 1m"})
	c.Exec(`INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload) VALUES (uuidv7('-1h'), 'order', 'a', 'placed', '"a1"')`)
	c.openTransaction()
	c.Run()
	c.Expect("a1")
	c.AwaitQuery("0", "SELECT count(*) FROM outbox")
}
