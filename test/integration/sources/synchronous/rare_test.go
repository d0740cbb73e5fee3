package synchronous

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// countLoggedConfirmations returns how often Postgres has logged that it takes walferry for a standby server.
func (c *cluster) countLoggedConfirmations() int {
	log, err := os.ReadFile(c.primary.LogFile())
	c.Check(err)
	return strings.Count(string(log), `standby "walferry/`)
}

func (c *cluster) hasConfirmed(lsn string) bool {
	return c.Query("SELECT confirmed_flush_lsn >= $1 FROM pg_replication_slots WHERE slot_name = $2", lsn, c.Name) == "true"
}

// runPastFirstConfirmation returns a bridge that has confirmed once, and has published a1 and a2.
// The LSN is after a2, and is not confirmed.
func (c *cluster) runPastFirstConfirmation() (p *site.Process, unconfirmed string) {
	c.Write("a1")
	first := c.Query("SELECT confirmed_flush_lsn + 1 FROM pg_replication_slots WHERE slot_name = $1", c.Name)
	p = c.Run()
	c.AwaitQuery("true", "SELECT confirmed_flush_lsn >= $1 FROM pg_replication_slots WHERE slot_name = $2", first, c.Name)

	c.Write("a2")
	unconfirmed = c.Query("SELECT pg_current_wal_lsn()")
	c.awaitCheckpoint(p)
	c.Expect("a1 a2")
	return p, unconfirmed
}

func TestNothingWaitsForARareConfirmation(t *testing.T) {
	c := newCluster(t, newest, "ANY 1 (*)", brokers.Kafka, site.Keys{Database: "audit: true"})
	began := time.Now()
	leader, lsn := c.runPastFirstConfirmation()
	follower := c.Run()
	follower.AwaitState("standby")

	c.Do(0, "find "+c.IDOf("a2"), "delivered")
	c.Do(0, "audit")
	c.Do(0, "reconcile")
	c.Do(0, "repair")
	c.Do(0, "prune --keep 1ms")
	c.Do(0, "run --until-lsn "+lsn, "the slot's holder")
	c.Do(0, "doctor", "name the standby servers", "transaction with an ID")
	if c.hasConfirmed(lsn) && time.Since(began) < time.Minute {
		t.Fatal("the second confirmation has come within a minute")
	}

	for tick := time.Tick(time.Second); !c.hasConfirmed(lsn); <-tick {
		c.Write("b1")
		c.Do(0, "status", "flowing")
		for _, p := range []*site.Process{leader, follower} {
			if status := p.AwaitStatus(); status["ready"] != true || time.Since(began) > 3*time.Minute {
				t.Fatalf("an instance is not ready, or the slot does not advance: %v", status)
			}
		}
	}
	if got, most := c.countLoggedConfirmations(), 2+int(time.Since(began).Minutes()); got > most {
		t.Errorf("Postgres has logged %d confirmations, want at most %d", got, most)
	}
}

func TestAConfirmationComesAtOnceIfItIsNeeded(t *testing.T) {
	t.Parallel()
	fill := func(c *cluster, segments int) {
		for range segments {
			c.Exec("SELECT pg_logical_emit_message(true, 'filler', ''), pg_switch_wal()")
		}
	}
	for name, need := range map[string]func(*cluster, *site.Process){
		"stop":    func(_ *cluster, p *site.Process) { p.Stop() },
		"256 MiB": func(c *cluster, _ *site.Process) { fill(c, 18) },
		"a tenth of the limit": func(c *cluster, _ *site.Process) {
			c.Check(c.primary.SetConf(c.T.Context(), map[string]string{"max_slot_wal_keep_size": "320MB"}))
			fill(c, 4)
		},
		"max_wal_size": func(c *cluster, _ *site.Process) {
			c.Check(c.primary.SetConf(c.T.Context(), map[string]string{"min_wal_size": "32MB", "max_wal_size": "32MB"}))
			fill(c, 6)
		},
		"shutdown": func(c *cluster, p *site.Process) {
			c.Check(c.primary.Stop("fast"))
			p.Kill()
			c.Check(c.primary.Start(c.T.Context()))
		},
	} {
		t.Run(name, func(t *testing.T) {
			c := newCluster(t, newest, "*", brokers.Kafka)
			began := time.Now()
			p, lsn := c.runPastFirstConfirmation()

			need(c, p)
			c.AwaitQuery("true", "SELECT confirmed_flush_lsn >= $1 FROM pg_replication_slots WHERE slot_name = $2", lsn, c.Name)
			if took := time.Since(began); took >= time.Minute {
				t.Errorf("the confirmation has come after %s, so it was the rare one", took)
			}
		})
	}
}

// The copy of the slot is a minute older than the checkpoint.
func TestAFailoverBetweenRareConfirmationsRepeatsNothing(t *testing.T) {
	t.Parallel()
	c := &cluster{primary: site.Postgres(t, servers.PostgresOptions{})}
	s := site.On(t, c.primary)
	c.Deployment = &site.Deployment{Site: s, Source: site.WAL, Broker: brokers.Kafka(s)}
	var err error
	c.standby, err = c.primary.Standby(t.Context(), servers.StandbyOptions{Slot: "s1", SyncSlots: true})
	c.Check(err)
	t.Cleanup(func() { _ = c.standby.Close() })
	c.SetUp()
	c.Check(c.primary.SetConf(t.Context(), map[string]string{"synchronized_standby_slots": "s1"}))
	c.setNames("*")

	p, _ := c.runPastFirstConfirmation()
	promoted := &site.Site{T: t, DSN: c.standby.DSN(c.Name)}
	want := "a1 a2"
	site.Await(t, "a copy of the slot", func() error {
		c.Exec("SELECT pg_log_standby_snapshot()")
		if promoted.Query("SELECT count(*) FROM pg_replication_slots WHERE synced AND NOT temporary") != "1" {
			return fmt.Errorf("the slot is at %s", c.Query("SELECT min(confirmed_flush_lsn) FROM pg_replication_slots"))
		}
		return nil
	})
	for i := range 12 { // beyond two polls of the slot
		text := fmt.Sprint("b", i)
		c.Write(text)
		want += " " + text
		<-time.After(time.Second)
	}
	c.awaitCheckpoint(p)
	if said := p.Output(); strings.Contains(said, "synchronized_standby_slots") && strings.Contains(said, "waits") {
		t.Errorf("a healthy standby server counts as down:\n%s", said)
	}

	c.Check(c.primary.Kill())
	p.Kill()
	c.Check(c.standby.SetConf(t.Context(), map[string]string{"synchronized_standby_slots": "", "synchronous_standby_names": ""}))
	c.Check(c.standby.Promote(t.Context()))
	c.edit(c.DSN, promoted.DSN)
	c.DSN = promoted.DSN
	c.Run()
	c.Write("c1")
	c.CaughtUp()
	c.Expect(want + " c1")
}

func TestDoctorFailsOnlyIfCommitsWaitForAStandby(t *testing.T) {
	c := newCluster(t, newest, "*", brokers.Kafka)
	c.stopStandby()
	c.Do(1, "doctor", "no standby server is connected", "sessions that turn synchronous_commit on")

	c.usePlainRole()
	c.Exec("ALTER ROLE plain SET synchronous_commit = local")
	c.Check(c.primary.SetConf(t.Context(), map[string]string{"synchronous_commit": "on"}))
	c.Do(1, "doctor", "commits and their events wait")
}
