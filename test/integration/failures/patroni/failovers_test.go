//go:build patroni

package patroni

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/ledger"
)

// A step begins and ends with a healthy cluster, so -run can choose any of them.
type step struct {
	name    string
	run     func(*stack)
	newCopy bool     // the standby server needs a new copy of the slot, even without pg_rewind
	breaks  int      // sessions at most. After a promotion, HAProxy also ends one that has come through the port for replicas
	ticket  string   // must fire, and outlasts the test
	mayFire []string // during the step
}

var steps = []step{
	{name: "etcd", run: loseEtcd, breaks: 2},
	{name: "switchover", run: switchOverAndBack, breaks: 4},
	{name: "reinit", run: reinitAfterMuchWAL, newCopy: true},
	{name: "crash", run: crashWithLag, breaks: 2, ticket: "WalferryPromotionLostEvents"},
	{name: "no-copy", run: promoteWithoutCopy, breaks: 3, ticket: "WalferryRecovered"},
	{
		name: "outage", run: outageBeyondTheLimit, newCopy: true, breaks: 2, ticket: "WalferryRecovered",
		mayFire: []string{"WalferryStalled", "WalferrySlotFilling"},
	},
}

// TestFailovers runs no command of walferry after the start.
func TestFailovers(t *testing.T) {
	onEachVersion(t, func(s *stack, version string) {
		if version == "15" {
			s.followRecipeBefore17()
		} else {
			s.followRecipeFrom17()
		}
		s.startMonitor()
		s.awaitCopy()
		s.expectRestarts(history{}, true)

		var tickets []string
		for _, step := range steps {
			s.subtest(step.name, func() {
				if step.ticket != "" {
					tickets = append(tickets, step.ticket)
				}
				s.runStep(step, tickets)
			})
		}

		calm := time.Now()
		s.prove()
		s.await("keep to delete all rows", func() error {
			if rows := s.Query("SELECT count(*) FROM outbox"); rows != "0" {
				return fmt.Errorf("%s remain", rows)
			}
			return nil
		})
		s.awaitSeries("max(walferry_failover_unsafe) == 0")
		// Many alerts wait for longer than the test runs. Events that a failover has delayed count as slow for ten minutes.
		s.awaitSeries(`absent(ALERTS{alertstate="pending", alertname!="WalferrySlowToPublish"})`)
		s.expectAlerts(calm, tickets)
	})
}

// subtest ends the test if run ends early, which leaves the cluster in an unknown state.
func (s *stack) subtest(name string, run func()) {
	parent := s.T
	unfinished := false
	parent.Run(name, func(t *testing.T) {
		s.T = t
		unfinished = true
		run()
		unfinished = false
	})
	s.T = parent
	if unfinished {
		parent.FailNow()
	}
}

func (s *stack) runStep(step step, tickets []string) {
	began := time.Now()
	before := s.history()
	broken := s.brokenSessions()
	reportPauses := s.measurePauses()
	step.run(s)
	s.awaitDelivery()
	reportPauses()
	s.awaitCopy()
	s.expectRestarts(before, step.newCopy)
	if !s.patroniCopies {
		s.awaitTrue(s.Site, "failover AND wal_status <> 'lost' FROM pg_replication_slots WHERE slot_name = $1", s.Name+"_retain")
	}
	if got := s.brokenSessions() - broken; got > step.breaks {
		s.T.Errorf("got %d broken sessions, want at most %d", got, step.breaks)
	}
	if step.ticket != "" {
		s.awaitSeries(fmt.Sprintf(`ALERTS{alertstate="firing", alertname=%q}`, step.ticket))
	}
	s.awaitSeries(fmt.Sprintf("absent(ALERTS{alertname=~%q})", strings.Join(step.mayFire, "|")))
	s.expectAlerts(began, slices.Concat(tickets, step.mayFire))
}

func switchOverAndBack(s *stack) {
	for range 2 {
		s.switchOver()
		s.awaitDelivery()
		s.awaitCopy()
	}
	promoted := s.Query("SELECT pg_current_wal_lsn()")
	s.writeWAL(3 * retainMiB)
	s.awaitTrue(s.on(s.standby()), "min(restart_lsn) > $1::pg_lsn FROM pg_replication_slots", promoted) // no slot keeps old WAL on the former primary
}

func reinitAfterMuchWAL(s *stack) {
	s.writeWAL(2 * retainMiB)
	s.reinit()
}

// loseEtcd makes Patroni demote the primary without a successor. The guide's script must not drop its slots.
func loseEtcd(s *stack) {
	s.Check(s.cluster.SignalEtcd(syscall.SIGSTOP))
	demoted := s.on(s.primary)
	s.awaitTrue(demoted, "pg_is_in_recovery() AND now() - pg_postmaster_start_time() > '5s'")
	if demoted.Query("SELECT count(*) FROM pg_replication_slots WHERE slot_name = $1", s.Name) != "1" {
		s.T.Error("the slot is gone from a server that may be promoted again")
	}
	s.Check(s.cluster.SignalEtcd(syscall.SIGCONT))
	s.await("either node to be promoted", func() error {
		s.primary = s.standby()
		return s.cluster.LeadsOnlyTo("primary", s.primary)
	})
	s.awaitPrimary(s.primary)
}

func crashWithLag(s *stack) {
	const lag = 50 // events
	former := s.primary
	s.awaitReplay()
	walsender, err := strconv.Atoi(s.Query("SELECT active_pid FROM pg_replication_slots WHERE slot_type = 'physical' AND active"))
	s.Check(err)
	s.Check(syscall.Kill(walsender, syscall.SIGSTOP))
	s.awaitTrue(s.Site, "count(*) >= $1 FROM orders", len(s.keptEvents())+lag)
	s.awaitDelivery()
	s.Check(s.cluster.Crash(former))
	s.awaitPrimary(s.standby())

	undone := s.undoneCommits()
	if len(undone) < lag {
		s.T.Errorf("the promotion has lost %d events, want at least %d", len(undone), lag)
	}
	s.load.Settle(ledger.Undone, undone...)
	s.awaitDelivery() // while the address for replicas leads nowhere
	s.Check(s.cluster.Rejoin(s.T.Context(), former))
}

func promoteWithoutCopy(s *stack) {
	allowCopies := s.preventCopies()
	s.reinit()
	s.endSession() // the next one checks at once, and not in five minutes
	s.awaitDelivery()
	s.awaitSeries("walferry_failover_unsafe == 1")
	s.awaitSeries(`ALERTS{alertname="WalferryFailoverUnsafe"}`)

	s.Exec("ALTER ROLE walferry NOLOGIN") // so that the slot certainly has unsent rows
	s.endSession()
	s.awaitCommit()
	s.switchOver()
	s.Exec("ALTER ROLE walferry LOGIN")
	allowCopies()
}

func (s *stack) endSession() {
	s.Exec("SELECT pg_terminate_backend(active_pid, 10000) FROM pg_replication_slots WHERE slot_name = $1", s.Name)
}

// preventCopies leaves a new standby server without the slot. If Patroni has it in slots, it creates a new one after the promotion.
func (s *stack) preventCopies() (allow func()) {
	if s.patroniCopies {
		s.on(s.primary).Exec("REVOKE EXECUTE ON FUNCTION pg_read_binary_file(text) FROM rewinder")
		return func() { s.on(s.primary).Exec("GRANT EXECUTE ON FUNCTION pg_read_binary_file(text) TO rewinder") }
	}
	s.editConfig(`postgresql: {parameters: {sync_replication_slots: "off"}}`)
	return func() { s.editConfig(`postgresql: {parameters: {sync_replication_slots: "on"}}`) }
}

// outageBeyondTheLimit freezes Kafka until both servers have invalidated the slot.
func outageBeyondTheLimit(s *stack) {
	thaw := brokers.Freeze(s.Site, s.Broker)
	s.awaitCommit()
	s.awaitSeries(`ALERTS{alertstate="firing", alertname="WalferryStalled"}`) // a lost slot would suppress it
	s.writeWAL(limitMiB + 32)
	s.on(s.standby()).Exec("CHECKPOINT")
	s.awaitTrue(s.Site, "wal_status = 'lost' FROM pg_replication_slots WHERE slot_name = $1", s.Name)
	thaw()
}
