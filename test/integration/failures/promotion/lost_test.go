package promotion

import (
	"encoding/json"
	"errors"
	"strings"
	"syscall"
	"testing"

	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// copySlot gives the standby server a usable copy of the slot. A leader must run.
func (c *cluster) copySlot() {
	c.T.Helper()
	standby := c.onStandby()
	c.Check(c.standby.SetConf(c.T.Context(), map[string]string{"sync_replication_slots": "on"}))
	site.Await(c.T, "the copy of the slot", func() error {
		c.Exec("SELECT pg_current_xact_id(); SELECT pg_log_standby_snapshot()")
		c.Check(c.standby.SetConf(c.T.Context(), nil))
		if standby.Query("SELECT synced AND NOT temporary FROM pg_replication_slots") != "true" {
			return errors.New("it is pending")
		}
		return nil
	})
}

// loseTwoEvents publishes b1 and b2, and fails over to a server that lacks them. It returns their ids.
func (c *cluster) loseTwoEvents(beforeFailover func()) []string {
	c.T.Helper()
	c.detach()
	c.Write("b1", "b2")
	c.Expect("a1 b1 b2")
	ids := []string{c.IDOf("b1"), c.IDOf("b2")}
	beforeFailover()
	c.failOver()
	return ids
}

func (c *cluster) lostWAL() []state.LostWAL {
	c.T.Helper()
	var reports []struct {
		LostWAL []state.LostWAL `json:"lost_wal"`
	}
	c.Check(json.Unmarshal([]byte(c.AwaitDo(0, "status --json")), &reports))
	return reports[0].LostWAL
}

// expectReport checks that publishing continues, and that the range of b1 and b2 is reported.
func (c *cluster) expectReport(p *site.Process) {
	c.T.Helper()
	c.Write("a2")
	c.Expect("a1 b1 b2 a2")
	lost := c.lostWAL()
	if len(lost) != 1 {
		c.T.Fatalf("got the ranges %v, want one", lost)
	}
	awaitGauge(c.Site, p, "lost_wal_ranges", "1")
	for _, m := range c.Broker.Messages() {
		at, _ := event.ParsePosition(m.Headers["walferry-position"]) // a recovered row has none
		inRange := at.Timeline == lost[0].Timeline && lost[0].From <= at.CommitLSN && at.CommitLSN <= lost[0].To
		if inRange != (m.Key == "b") {
			c.T.Errorf("%s is at %s, and %s", m.Text(), at, lost[0])
		}
	}
	if _, page := p.Get("/"); !strings.Contains(page, lost[0].From.String()) {
		c.T.Error("the status page lacks the range")
	}
}

func TestASessionReportsLostEvents(t *testing.T) {
	t.Parallel()
	for _, delivery := range []string{"at_least_once", "exactly_once"} {
		t.Run(delivery, func(t *testing.T) {
			c := newCluster(t, brokers.Kafka, site.Keys{Top: "delivery: " + delivery})
			p := c.lead()
			c.copySlot()
			c.loseTwoEvents(func() {})
			c.expectReport(p)
			c.Do(0, "doctor", "a promotion has discarded")
			p.Stop()
			awaitGauge(c.Site, c.Run(), "lost_wal_ranges", "1")
		})
	}
}

func TestEachRecoveryReportsLostEvents(t *testing.T) {
	t.Parallel()
	for _, command := range []string{"run --recover", "repair --yes", "init --accept-gap"} {
		t.Run(command, func(t *testing.T) {
			c := newCluster(t, brokers.Kafka)
			c.loseTwoEvents(c.lead().Stop)
			if command != "run --recover" {
				c.Do(0, command)
			}
			c.expectReport(c.Run("--recover"))
		})
	}
}

// The promotion sets a checkpoint in Postgres back, so only the former leader knows of the events.
func TestAFormerLeaderReportsLostEvents(t *testing.T) {
	t.Parallel()
	t.Run("without a slot", func(t *testing.T) {
		c := newCluster(t, kafkaWith(""))
		p := c.lead("--recover")
		c.loseTwoEvents(func() {})
		c.expectReport(p)
	})
	t.Run("as a standby", func(t *testing.T) {
		c := newCluster(t, kafkaWith(""))
		former := c.lead()
		c.copySlot()
		c.loseTwoEvents(func() { former.Signal(syscall.SIGSTOP) })
		next := c.Run()
		next.AwaitState("streaming")
		former.Signal(syscall.SIGCONT)
		awaitGauge(c.Site, former, "lost_wal_ranges", "1")
		c.expectReport(next)
	})
}

func TestLostWALWithoutEventsIsOnlyLogged(t *testing.T) {
	t.Parallel()
	for logged, hasSlot := range map[string]bool{"no published event is known": true, "has discarded the WAL": false} {
		t.Run(logged, func(t *testing.T) {
			c := newCluster(t, brokers.Kafka)
			p := c.lead("--recover")
			if hasSlot {
				c.copySlot()
			}
			c.detach()
			c.Exec("CREATE TABLE other AS SELECT 1")
			c.CaughtUp()
			c.failOver()
			p.AwaitOutput(logged)
			c.Write("a2")
			c.Expect("a1 a2")
			if lost := c.lostWAL(); lost != nil {
				t.Errorf("got %v", lost)
			}
			awaitGauge(c.Site, p, "lost_wal_ranges", "0")
		})
	}
}

// The checkpoint of a recovery names no last event.
func TestLostRowsOfARepairAreReported(t *testing.T) {
	c := newCluster(t, brokers.Kafka)
	c.detach()
	c.Exec("SELECT pg_drop_replication_slot($1)", c.Name)
	c.Write("b1")
	c.Do(0, "repair --yes")
	c.failOver()
	c.Run("--recover").AwaitState("streaming")
	if lost := c.lostWAL(); len(lost) != 1 {
		t.Errorf("got the ranges %v, want one", lost)
	}
}
