package promotion

import (
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/brokers"
)

const dropSlot = "SELECT pg_drop_replication_slot($1)"

// holdBackNewSlots opens a transaction, for which a recovery must wait.
func (c *cluster) holdBackNewSlots() (release func()) {
	conn := c.Connect()
	_, err := conn.Exec(c.T.Context(), "BEGIN; SELECT pg_current_xact_id()")
	c.Check(err)
	return func() { c.Check(conn.Close(c.T.Context())) }
}

func TestBothInstancesSurviveALongRecoveryAndTheNext(t *testing.T) {
	c := newCluster(t, brokers.Kafka)
	c.Exec(dropSlot, c.Name)
	c.Write("a1")
	release := c.holdBackNewSlots()
	first := c.Run("--recover")
	first.AwaitOutput("creating a slot")
	second := c.Run("--recover")
	second.AwaitOutput("another walferry recovers the slot: waiting")
	c.AwaitDo(1, "status", "this instance has --recover")
	awaitGauge(c.Site, first, "recovery_enabled", "1")
	awaitGauge(c.Site, first, "recovery_timestamp_seconds", "")

	release()
	c.Expect("a1")
	c.AwaitDo(0, "status", ": leader", ": standby")
	if gauge(c.Site, first, "recovery_timestamp_seconds") == "" || strings.Contains(second.Output(), "has failed") {
		t.Error("want a success of the first instance, and no failure of the second")
	}

	first.Stop()
	c.awaitReplay()
	c.failOver()
	c.Write("a2")
	c.Expect("a1 a2")
	second.AwaitState("streaming")
}

func TestFailedRecoveriesAreLoggedAndSlowDown(t *testing.T) {
	c := newCluster(t, brokers.Kafka)
	c.Exec(dropSlot, c.Name)
	c.Write("a1")
	release := c.holdBackNewSlots()
	p := c.Run("--recover")
	for _, pause := range []string{"5s", "10s"} {
		c.AwaitQuery("true", "SELECT pg_terminate_backend(active_pid, 10000) FROM pg_replication_slots WHERE temporary")
		p.AwaitOutput(`"pause":"` + pause + `"`)
	}
	release()
	c.Expect("a1")
	if got := strings.Count(p.Output(), "57P01"); got != 2 {
		t.Errorf("the log has %d causes, want 2", got)
	}
}

func TestARecoveryThatGivesUpIsScraped(t *testing.T) {
	c := newCluster(t, brokers.Kafka)
	c.Exec(dropSlot, c.Name)
	c.Exec("INSERT INTO outbox (aggregatetype, aggregateid, type, payload) VALUES ('no topic', 'k', 'placed', '1')")
	release := c.holdBackNewSlots()
	p := c.Run("--recover")
	p.AwaitOutput("creating a slot")
	scrape := func() {
		request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+p.Admin+"/metrics", nil)
		c.Check(err)
		request.Header.Set("X-Prometheus-Scrape-Timeout-Seconds", "10")
		answer, err := http.DefaultClient.Do(request)
		c.Check(err)
		c.Check(answer.Body.Close())
	}
	scrape()
	release()
	p.AwaitOutput("ends after the next scrape")
	awaitGauge(c.Site, p, "recovery_enabled", "0")
	scrape()
	p.Exit(65, "the recovery has failed")
}

func TestARemovedSegmentLeavesTheSlotAndHasAWayOut(t *testing.T) {
	t.Parallel()
	for _, way := range []string{"into pg_wal", "pg_drop_replication_slot"} {
		t.Run(way, func(t *testing.T) {
			c := newCluster(t, brokers.Kafka)
			c.Exec("SELECT pg_switch_wal()")
			c.Write("a1")
			segment := filepath.Join(c.primary.DataDir(), "pg_wal", c.Query("SELECT pg_walfile_name(pg_switch_wal())"))
			c.Exec("CHECKPOINT")
			c.Check(os.Rename(segment, segment+".away"))
			p := c.Run("--recover")
			p.AwaitOutput(way)
			p.Kill()
			c.AwaitQuery("false", "SELECT active FROM pg_replication_slots WHERE slot_name = $1", c.Name)

			if way == "into pg_wal" {
				c.Check(os.Rename(segment+".away", segment))
			} else {
				c.Exec(dropSlot, c.Name)
				c.Do(0, "repair --yes")
			}
			c.Run()
			c.Write("a2")
			c.Expect("a1 a2")
		})
	}
}

// A commit that waits for a synchronous standby server is in the WAL, but in no snapshot.
func TestARowThatNeitherTheSlotNorTheRecoverySeesIsKept(t *testing.T) {
	c := newCluster(t, brokers.Kafka)
	c.lead().Stop()
	c.Check(c.primary.SetConf(t.Context(), map[string]string{"synchronous_standby_names": "absent", "synchronous_commit": "local"}))
	c.AwaitQuery("absent", "SELECT current_setting('synchronous_standby_names')")
	c.Exec("CHECKPOINT") // the checkpointer tells the other processes of that setting
	writer := c.Connect()
	committed := make(chan error)
	go func() {
		_, err := writer.Exec(t.Context(), `SET synchronous_commit = on;
			INSERT INTO outbox (aggregatetype, aggregateid, type, payload) VALUES ('order', 'b', 'placed', '"b1"')`)
		committed <- err
	}()
	c.AwaitQuery("1", "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep'")
	c.AwaitQuery("1", "SELECT count(pg_replication_slot_advance(slot_name, pg_current_wal_lsn())) FROM pg_replication_slots WHERE slot_name = $1 AND NOT active", c.Name)
	c.Run("--recover").AwaitState("streaming")
	c.Exec("SELECT pg_cancel_backend($1)", writer.PgConn().PID())
	c.Check(<-committed)

	c.Do(0, "prune --keep 1s", "not known to be delivered")
	if left := c.Query("SELECT string_agg(aggregateid, '') FROM outbox"); !strings.Contains(left, "b") {
		t.Fatalf("prune has left %q, want b as a row in doubt", left)
	}
	c.Do(0, "repair --yes")
	c.Expect("a1 b1")
}
