package move

import (
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// The totals count acknowledgements. In each of these cases they agree with the table, although consumers may lack rows.

// kafkaAdmin returns a client of the shop's Kafka.
func (s *shop) kafkaAdmin() *kadm.Client {
	client, err := kgo.NewClient(kgo.SeedBrokers(s.Broker.Address()))
	s.Check(err)
	s.T.Cleanup(client.Close)
	return kadm.NewClient(client)
}

func (s *shop) expectSaid(said string, parts ...string) {
	s.T.Helper()

	for _, part := range parts {
		if !strings.Contains(said, part) {
			s.T.Errorf("got no %q in:\n%s", part, said)
		}
	}
}

// For a while, the file has named other topics.
func TestRowsThatReconcileHasFoundMissingArePublished(t *testing.T) {
	t.Parallel()
	s := newShop(t, kafka)
	s.start()
	s.send(aged("first", 3*day))
	s.stop()

	s.Configure(strings.Replace(s.file(), ".{aggregatetype}", "_elsewhere.{aggregatetype}", 1))
	s.stream()
	s.send(aged("missing", 2*day))
	s.stop()

	s.configure()
	s.stream()
	s.expectVerified()
	s.Do(exitUnsent, "reconcile")
	s.stop()
	s.expire()
	s.move()

	s.expectSaid(s.resume(), "any row of public.outbox may be missing, because an earlier command has found rows that it could not account for")
	s.expectDelivered()
	s.expectVerified()
}

func TestTheRowsOfALostTopicArePublished(t *testing.T) {
	t.Parallel()
	s := newShop(t, kafka)
	s.start()
	s.send(spread("old", 200, year, 2*day)...)
	s.expectVerified()
	s.stop()

	_, err := s.kafkaAdmin().DeleteTopic(t.Context(), s.Topic())
	s.Check(err)
	s.move()

	s.expectSaid(s.resume(), "was deleted after it had acknowledged events", "200 rows will be published")
	s.expectOnce()
}

// The state is in Postgres, and the copy lacks the dead letters.
func TestTheRowOfALostDeadLetterBecomesOneAgain(t *testing.T) {
	t.Parallel()
	s := newShop(t, webhook)
	s.start()
	letter := aged("letter", 3*day)
	s.sendLetter(letter)
	s.expectVerified()
	s.stop()

	s.move()
	s.Exec("DELETE FROM walferry_state.dead_letters")

	s.expectSaid(s.resume(), "dead letters were deleted or have expired")
	s.expectOpen(letter)
}

// A dump takes the state to a system with other consumers.
func TestAnotherDestinationGetsAllRows(t *testing.T) {
	t.Parallel()
	s := newShop(t, webhook)
	s.start()
	s.send(spread("old", 200, year, 2*day)...)
	s.stop()

	s.Broker = brokers.Webhook(s.Site)
	s.move()

	s.expectSaid(s.resume(), "the events went to another destination")
	s.expectOnce()
}

func TestWithoutTheAuditEachRowIsPublished(t *testing.T) {
	t.Parallel()
	s := newShop(t, kafka)
	s.audit = site.Keys{}
	s.start()
	s.send(spread("old", 200, year, 2*day)...)
	s.expire()
	s.send(aged("recent", 0))
	s.stop()
	s.move()

	s.expectSaid(s.resume(), "without the audit", "200 rows will be published, and may all be repeats")
	if repeats := s.expectDelivered(); len(repeats) != 200 {
		t.Errorf("got %d repeats, want the 200 expired records", len(repeats))
	}
	s.expectPruned()
}

// The audit has accepted the unsent row as unknown, so the period agrees with its corrected totals.
func TestTheRowsOfAnAcceptedGapArePublishedAndTheGapIsClosed(t *testing.T) {
	withEach(t, func(s *shop) {
		s.start()
		old := spread("old", 100, year, 2*day)
		s.send(old...)
		s.stop()

		s.Exec("SELECT pg_drop_replication_slot($1)", s.Name)
		s.write(old[50].beside("gap"))
		s.Do(0, "init --accept-gap", "gap-")
		s.stream()
		s.CaughtUp()
		s.stop()
		s.expire()
		s.move()

		s.resume()
		s.expectDelivered()
		s.expectVerified()
		s.expectPruned()
		s.Do(0, "status")
	})
}

func TestAnUnknownPeriodIsPublished(t *testing.T) {
	t.Parallel()
	s := newShop(t, webhook)
	s.start()
	old := spread("old", 100, year, 2*day)
	deleted := []row{old[50].beside("deleted0"), old[50].beside("deleted1")}
	s.send(append(old, deleted...)...)

	// The deleted rows hide the unsent one.
	s.Exec("DELETE FROM outbox WHERE aggregateid LIKE 'deleted%'")
	s.attach(old[50].beside("unsent"))
	if got := s.verdict(0); got.Unknown != 2 {
		t.Fatalf("the audit has found %+v, want 2 unknown rows", got)
	}
	s.stop()
	s.move()

	s.expectSaid(s.resume(), "2 rows of public.outbox from", "the checksums do not tell which rows of that time were sent")
	if repeats := s.expectDelivered(); len(repeats) != 1 {
		t.Errorf("got the repeats %v, want the other row of the period", repeats)
	}
	s.expectVerified()
}

func TestAnAlarmEndsOnlyIfItsRowIsPublished(t *testing.T) {
	t.Parallel()

	for name, isDeleted := range map[string]bool{"published": false, "deleted": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newShop(t, webhook)
			s.start()
			old := spread("old", 100, year, 2*day)
			s.send(old...)
			s.attach(old[50].beside("unsent"))
			s.verdict(exitUnsent)
			s.stop()

			s.move()
			if isDeleted {
				s.Exec("DELETE FROM outbox WHERE aggregateid = 'unsent'")
			}
			s.resume()

			if isDeleted {
				s.Do(exitUnsent, "audit", "was deleted")
				return
			}
			s.expectOnce()
			s.expectVerified()
			s.expectPruned()
		})
	}
}

func TestAFormerlyIgnoredTopicKeepsItsRows(t *testing.T) {
	t.Parallel()

	for _, ids := range []string{"higher", "lower", "higher without a backfill"} {
		t.Run(ids, func(t *testing.T) {
			t.Parallel()
			s := newShop(t, webhook)
			next := s.newCluster()
			if ids == "lower" {
				s.burn(s.pg, 5000)
			} else {
				s.burn(next, 5000)
			}

			// The writer's clock is ahead, so only its transaction ID shows that the second row is older than the end of the rule.
			ignored := []row{aged("ignored", 3*day), aged("ignored", -time.Hour)}
			s.keys.Database = "ignore: {topics: ['$NAME.order']}"
			s.start()
			s.Exec(insertSQL("outbox", ignored...))
			s.CaughtUp()
			s.stop()

			s.keys = site.Keys{}
			s.configure()
			s.stream()
			s.stop()
			s.moveTo(next)
			if ids == "higher without a backfill" {
				s.Do(0, "init --accept-gap")
				s.stream()
			} else {
				s.resume()
			}

			s.send(aged("later", -2*time.Hour))
			s.expectOnce()
			s.Start("status").AwaitOutput("2 rows of topics that are no longer ignored")
			s.Start("prune", "--keep", "1ms").Wait()
			if !s.has(ignored[0]) || !s.has(ignored[1]) {
				t.Error("prune has deleted a row that was never sent")
			}
		})
	}
}

func TestLeftOutRowsStayLeftOut(t *testing.T) {
	t.Parallel()
	s := newShop(t, webhook)
	old := spread("old", 100, year, 2*day)
	leftOut := old[50].beside("left out")
	s.Exec(insertSQL("outbox", leftOut))
	s.configure()
	s.Do(0, "init --no-backfill")
	s.stream()
	s.send(old...)
	s.verdict(0)
	s.stop()

	for range 2 {
		s.move()
		s.resume()
		s.expectDelivered()
		if got := s.verdict(0); got.Unknown != 2 {
			t.Errorf("the audit has found %+v, want the period of the left-out row unknown", got)
		}
		s.stop()
	}

	s.stream()
	s.Start("prune", "--keep", "1d").Wait()
	if s.count("true") != 1 || !s.has(leftOut) {
		t.Errorf("prune has left %d rows, want the one that is left out", s.count("true"))
	}
}

func TestOtherTopicsGetAllRows(t *testing.T) {
	withEach(t, func(s *shop) {
		s.start()
		s.send(spread("old", 20, year, 2*day)...)
		s.stop()
		s.move()

		s.Configure(strings.Replace(s.file(), ".{aggregatetype}", ".v2.{aggregatetype}", 1))

		s.Do(0, continueCommand, "or to other topics", "published 20 rows")
	})
}
