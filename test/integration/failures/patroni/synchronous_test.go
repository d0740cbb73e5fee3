//go:build patroni

package patroni

import (
	"errors"
	"flag"
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/testkit/ledger"
	"github.com/walferry/walferry/internal/testkit/site"
)

var rounds = flag.Int("rounds", 10, "how many failovers TestSynchronousMode makes")

// A gap is what happens between the kill of the standby server and that of the primary.
type gap struct {
	// wildcard lets Patroni change synchronous_standby_names to *. Otherwise it names the standby.
	wildcard bool
	// wait is for how long COMMITs wait under that list. With 0, none may have begun to wait.
	wait time.Duration
}

// The rounds take these gaps in turn.
var gaps = []gap{
	{wildcard: true, wait: 3 * time.Second},
	{wait: 2 * time.Second},
	{wildcard: true, wait: 2 * time.Second},
	{wildcard: true, wait: 5 * time.Second},
	{},
	{wildcard: true, wait: 4 * time.Second},
	{wildcard: true, wait: 12 * time.Second}, // longer than the pause between two heartbeats
	{wait: 500 * time.Millisecond},
	{wildcard: true, wait: 100 * time.Millisecond},
	{wildcard: true, wait: 7 * time.Second},
}

// The database billing has no outbox, but its COMMITs wait for the same standby server.
const (
	createInvoices = "CREATE TABLE invoices (key text, event json)"
	insertInvoice  = "INSERT INTO invoices VALUES ($1, $2)"
)

func (s *stack) billing() *site.Site {
	return &site.Site{T: s.T, DSN: superuser(s.cluster.PrimaryAddr(), "billing")}
}

// TestSynchronousMode loses the standby server and then the primary, and promotes the standby
// server when it is back. That loses the COMMITs that have waited for it, so no writer may have an
// acknowledgement for one, and Kafka must not have its events.
func TestSynchronousMode(t *testing.T) {
	t.Parallel()
	s := newStack(t, "18")
	s.editConfig("{synchronous_mode: true, synchronous_mode_strict: true}")
	s.awaitSynchronousStandby()
	s.Exec("CREATE DATABASE billing")
	s.billing().Exec(createInvoices)
	s.followRecipeFrom17()
	invoices := s.billing().Load(insertInvoice, 40)

	for round := range *rounds {
		s.subtest(fmt.Sprintf("round-%02d", round+1), func() {
			s.awaitSynchronousStandby()
			s.hurryCopy()
			s.awaitCopy()
			s.loseBothServers(gaps[round%len(gaps)])
			s.awaitDelivery()
			s.expectNoLoss(invoices)
		})
	}

	invoices.Stop()
	s.prove()
	s.expectNoLoss(invoices)
	for i, p := range s.instances {
		if strings.Contains(p.Output(), "does not have their WAL") {
			t.Errorf("instance %d reports lost events, although the lost WAL had none", i)
		}
	}
}

// awaitSynchronousStandby waits until Patroni would promote the standby server by itself.
func (s *stack) awaitSynchronousStandby() {
	s.T.Helper()
	s.await("a synchronous standby", func() error {
		return s.cluster.IsSynchronous(s.T.Context(), s.standby())
	})
}

// hurryCopy waits until the slot's copy is no longer pending. That takes records of the running
// transactions, of which Postgres by itself writes only one in 15 s.
func (s *stack) hurryCopy() {
	s.T.Helper()
	const copies = `SELECT count(*) FROM pg_replication_slots
		WHERE slot_name = $1 AND synced AND NOT temporary`
	standby := s.on(s.standby())
	s.await("a copy of the slot", func() error {
		s.Query("SELECT pg_log_standby_snapshot()")
		if standby.Query(copies, s.Name) == "0" {
			return errors.New("it is missing or pending")
		}
		return nil
	})
}

// loseBothServers ends with the roles exchanged.
func (s *stack) loseBothServers(g gap) {
	former := s.primary
	successor := s.standby()
	s.killBothServers(g)
	s.Check(s.cluster.Revive(s.T.Context(), successor))
	s.Check(s.cluster.ExpireLeader(s.T.Context()))
	if g.wildcard { // Patroni no longer counts the standby server as synchronous
		candidate := fmt.Sprint("--candidate=node", successor)
		s.Check(s.cluster.Control(s.T.Context(), "", "failover", candidate))
	}
	s.awaitPrimary(successor)
	s.Check(s.cluster.Rejoin(s.T.Context(), former)) // no COMMIT ends without it
}

func (s *stack) killBothServers(g gap) {
	const (
		listIs      = "current_setting('synchronous_standby_names') = $1"
		commitsWait = `count(DISTINCT datname) = 2 FROM pg_stat_activity
			WHERE wait_event = 'SyncRep' AND datname IN ('shop', 'billing')`
	)
	primary := s.on(s.primary)
	list := "*"
	if !g.wildcard {
		list = fmt.Sprint("node", s.standby())
		// Patroni would change the list within loop_wait, which is 2 s here and 10 s by default.
		s.Check(s.cluster.SignalPatroni(s.primary, syscall.SIGSTOP))
	}
	s.Check(s.cluster.Crash(s.standby()))
	killed := time.Now()
	s.awaitTrue(primary, listIs, list)
	if g.wait > 0 {
		s.awaitTrue(primary, commitsWait)
		time.Sleep(g.wait)
	}
	s.awaitTrue(primary, "active FROM pg_replication_slots WHERE slot_name = $1", s.Name)
	s.Check(s.cluster.Crash(s.primary))
	s.T.Logf("%.1f s between the kills, with the list %s", time.Since(killed).Seconds(), list)
}

// expectNoLoss ends the test if the primary lacks an acknowledged commit, or the row of an event.
func (s *stack) expectNoLoss(invoices *site.Load) {
	s.T.Helper()
	billing := s.billing()
	if invoices.Check(nil).Committed == 0 {
		s.T.Fatal("billing has no acknowledged commit")
	}
	lostOrders := len(s.undoneCommits())
	lostInvoices := len(undoneRows(invoices, billing, "invoices"))
	withoutRow := len(s.eventsWithoutRow())
	if lostOrders+lostInvoices+withoutRow > 0 {
		s.T.Fatalf("the primary lacks %d acknowledged rows with an event and %d without one, and the rows of %d events in Kafka",
			lostOrders, lostInvoices, withoutRow)
	}
}

func (s *stack) eventsWithoutRow() []site.Event {
	var published ledger.Ledger[site.Event]
	// Kafka is read before the table, because the writers go on.
	published.Settle(ledger.Committed, s.deliveredEvents()...)
	return published.Check(s.keptEvents()).Lost
}
