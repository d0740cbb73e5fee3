package move

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// method is a way to get a database to Postgres 18.
type method struct {
	name, version string
	// move returns the new server. It calls end, after which the old server has neither a bridge nor writers.
	move func(s *shop, end func()) *servers.PG
}

var methods = []method{
	{"pg_upgrade", "15", upgrade},
	{"link", "17", upgradeWithSlot},
	{"dump", "17", dumpAndRestore},
	{"subscription", "17", subscribe},
}

// ending is how the bridge ends on the old server.
type ending struct {
	name string
	end  func(*shop)
}

var endings = []ending{{"behind", endBehind}, {"halted", endHalted}, {"killed", endKilled}, {"stopped", (*shop).stop}}

// complete is a server with all programs. pg_upgrade needs checksums in both clusters or in none.
// An automatic ANALYZE would leave WAL that a slot has not read.
var complete = servers.PostgresOptions{
	Complete: true,
	InitArgs: []string{"--data-checksums"},
	Settings: map[string]string{"autovacuum": "off", "wal_receiver_status_interval": "1s"},
}

// Each destination meets each method and each ending.
func TestTrials(t *testing.T) {
	t.Parallel()
	for i, by := range methods {
		for j, to := range destinations {
			last := endings[(i+j)%len(endings)]
			alarmed := (i+j)%2 == 0
			t.Run(by.name+"/"+to.name, func(t *testing.T) {
				t.Parallel()
				s := newShopOn(t, site.PostgresOf(t, by.version, complete), to)
				s.trial(by, last, alarmed)
			})
		}
	}
}

// trial moves a deployment with a history. If alarmed, the audit has found the unsent row before the move.
func (s *shop) trial(by method, last ending, alarmed bool) {
	s.audit.Database += ", retain: {max_bytes: 1GiB}"
	s.start()
	open := s.makeHistory()
	if alarmed {
		s.Do(exitUnsent, "audit")
	}

	s.switchTo(by.move(s, func() { last.end(s) }))
	s.Do(exitRefused, "run")

	// Only the order column tells the order of these rows. A copied slot would send them as they were inserted.
	early := spread("new", 50, 0, 0)
	hasCopiedSlot := s.Query("SELECT count(*) FROM pg_replication_slots") != "0"
	if !hasCopiedSlot {
		slices.Reverse(early)
	}
	s.write(early...)
	stopWriting := s.keepWriting("new")

	s.poison.Sink = "" // the rows of the dead letters could be published now
	s.configure()
	said := s.resume()
	s.awaitWritten(s.written.Len() + 20)
	stopWriting()
	s.CaughtUp()

	proof := s.outcome()
	s.T.Logf("%s, %s, %s: %d events, %d lost, %d repeated, %d reordered",
		by.name, s.destination.name, last.name, proof.Committed, len(proof.Lost), len(proof.Duplicated), len(proof.OutOfOrder))
	s.expectFewRepeats()
	s.expectCountFirst(said)

	s.expectOpen(open)
	s.expectVerified()
	s.Do(0, "status")
	s.expectPruned(open)
}

// makeHistory gives the running deployment a year of verified rows without records, of which prune has deleted the oldest. Among them are a
// discarded dead letter, an open one, and an unsent row of the key new0. Only the records of the last moments remain.
func (s *shop) makeHistory() (open row) {
	s.T.Helper()
	old := s.sendYear()
	s.send(spread("old", 50, 3*time.Hour, 2*time.Hour)...)
	open = old[500].beside("open")
	s.sendLetter(open)
	s.sendDiscarded(old[1500].beside("discarded"))
	s.expectVerified()

	s.Do(0, "prune --keep 330d")
	if s.has(old[0]) {
		s.T.Fatal("prune has kept the oldest row")
	}

	s.expire()
	s.attach(old[1000].beside("new0"))
	s.send(spread("recent", 50, 0, 0)...)
	return open
}

// expectFewRepeats is expectDelivered for a shop in which only the periods of the last minutes differ by more than one row, and still have
// their records.
func (s *shop) expectFewRepeats() {
	s.T.Helper()
	repeats := s.expectDelivered()
	if !s.destination.readsBack {
		repeats = olderThan(time.Hour, repeats)
	}
	s.expectNone("repeated", repeats)
}

// expectCountFirst requires that the command has announced its rows before its result.
func (s *shop) expectCountFirst(said string) {
	s.T.Helper()
	_, later, announced := strings.Cut(said, "will be published")
	if !announced || !strings.Contains(later, "published") {
		s.T.Errorf("got no count before the result: %s", said)
	}
}

func endBehind(s *shop) {
	s.stop()
	s.write(spread("new", 100, 0, 0)...)
}

func endHalted(s *shop) {
	s.stop()
	s.Use(s.audit, site.Keys{Sink: "max_record: 512KiB"})
	s.stream()

	large := aged("new1", 0)
	large.padding = 540_000
	s.write(large)
	s.write(spread("new", 100, 0, 0)...)
	s.bridge.AwaitState("failed")

	s.bridge.Signal(syscall.SIGTERM)
	s.bridge.Wait()
	s.awaitIdleSlots()
}

// endKilled leaves events that were published, but that the stored totals do not have yet.
func endKilled(s *shop) {
	stopWriting := s.keepWriting("busy")
	s.awaitWritten(s.written.Len() + 50)
	site.AwaitMore(s.bridge)
	s.kill()

	s.awaitWritten(s.written.Len() + 20)
	stopWriting()
}

func upgrade(s *shop, end func()) *servers.PG {
	end()
	return s.upgraded()
}

// upgradeWithSlot moves the slot past the WAL that it has not sent, because pg_upgrade copies no other slot.
func upgradeWithSlot(s *shop, end func()) *servers.PG {
	end()
	s.Exec("SELECT pg_drop_replication_slot($1)", s.Name+"_retain")
	s.Exec("CHECKPOINT") // a slot advances only over flushed WAL
	s.Exec("SELECT pg_replication_slot_advance($1, pg_current_wal_lsn())", s.Name)

	next := s.upgraded("--link")
	if got := s.on(next).Query("SELECT string_agg(slot_name, ' ') FROM pg_replication_slots"); got != s.Name {
		s.T.Fatalf("pg_upgrade has copied the slots %q, want %s", got, s.Name)
	}
	return next
}

func (s *shop) upgraded(args ...string) *servers.PG {
	s.T.Helper()
	s.Check(s.pg.Stop("fast"))
	next, err := s.pg.Upgrade(context.WithoutCancel(s.T.Context()), "18", complete, args...)
	s.Check(err)
	s.T.Cleanup(func() { _ = next.Close() })
	return next
}

func dumpAndRestore(s *shop, end func()) *servers.PG {
	end()
	next := site.PostgresOf(s.T, "18", complete)
	s.Check(next.RestoreFrom(s.T.Context(), s.pg, s.Name))
	s.Check(s.pg.Stop("fast"))
	return next
}

// subscribe copies the rows while the bridge still runs. The old server keeps running.
func subscribe(s *shop, end func()) *servers.PG {
	next := site.PostgresOf(s.T, "18", complete)
	s.Check(next.RestoreFrom(s.T.Context(), s.pg, s.Name, "--schema-only"))
	subscriber := s.on(next)
	s.Exec("CREATE PUBLICATION everything FOR ALL TABLES")
	subscriber.Exec(fmt.Sprintf("CREATE SUBSCRIPTION everything CONNECTION '%s' PUBLICATION everything", s.DSN))
	subscriber.AwaitQuery("true", "SELECT bool_and(srsubstate = 'r') FROM pg_subscription_rel")

	s.send(spread("copied", 50, 0, 0)...)
	end()
	position := s.Query("SELECT pg_logical_emit_message(true, 'site', '')")
	s.AwaitQuery("true", "SELECT confirmed_flush_lsn >= $1 FROM pg_replication_slots WHERE slot_name = 'everything'", position)
	subscriber.Exec("DROP SUBSCRIPTION everything")

	// A subscription does not copy sequences.
	subscriber.Exec(s.Query(`SELECT string_agg(format('SELECT setval(%L, %s);', format('%I.%I', schemaname, sequencename), last_value), '')
		FROM pg_sequences WHERE last_value IS NOT NULL`))
	return next
}
