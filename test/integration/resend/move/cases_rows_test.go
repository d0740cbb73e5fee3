package move

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/walferry/walferry/internal/testkit/site"
)

// file returns the shop's configuration.
func (s *shop) file() string {
	text, err := os.ReadFile(s.Path)
	s.Check(err)
	return string(text)
}

func TestTheCommandSaysWhatItPublishesAndWhy(t *testing.T) {
	t.Parallel()
	s := newShop(t, kafka)
	s.start()
	old := s.sendYear()
	s.expire()
	s.attach(old[1000].beside("unsent"))
	s.stop()
	s.move()
	s.write(aged("new", 0))

	said := s.resume()
	before, _, _ := strings.Cut(said, "published 2 rows")
	s.expectSaid(before, "2000 rows agree with the audit's checksums", "1 row of public.outbox is in no checksum",
		"1 row of public.outbox from", "the checksums have all other rows of that time", "2 rows will be published, because no topic has them")
	if strings.Contains(said, "repeat") || strings.Contains(said, "order column") {
		t.Errorf("got a warning without a cause:\n%s", said)
	}
}

func TestATableWithoutAnOrderColumnIsNamed(t *testing.T) {
	t.Parallel()
	s := newShop(t, webhook)
	s.Exec("ALTER TABLE outbox DROP walferry_order")
	s.start()
	s.stop()
	s.move()
	s.Exec(`INSERT INTO outbox VALUES (gen_random_uuid(), 'order', 'a', 'placed', '{}')`)

	s.expectSaid(s.resume(), "table public.outbox has no order column", "1 row of public.outbox has no time")
}

// Each command refuses, whether the state is in the broker or has come with the database.
func TestAMoveIsAPersonsDecision(t *testing.T) {
	withEach(t, func(s *shop) {
		s.start()
		s.send(spread("old", 10, year, 2*day)...)
		s.stop()
		s.expire()
		s.move()
		s.write(aged("new", 0))

		for _, line := range []string{"run", "run --recover", "repair --yes", "init", "init --backfill", "status", "doctor"} {
			p := s.Start(strings.Fields(line)...)
			if p.Wait() == 0 {
				s.T.Errorf("walferry %s has succeeded", line)
			}
			s.expectSaid(p.Output(), "walferry "+continueCommand)
		}

		s.expectSaid(strings.Join(strings.Fields(s.Do(1, "status --json")), ""), `"command":["walferry","init","--backfill","--accept-gap"`)
		if got := len(s.deliveries()); got != 10 {
			s.T.Errorf("got %d events, want the 10 from before the move", got)
		}
	})
}

// After the dump, the original has sent newer rows, and has pruned some of the old ones.
func TestADumpThatIsOlderThanTheCheckpoint(t *testing.T) {
	withEach(t, func(s *shop) {
		s.start()
		whole := spread("whole", 100, year, 30*day)
		partly := aged("gone", 20*day)
		partly.at = partly.at.Truncate(time.Minute).Add(10 * time.Second)
		later := func(key string, after time.Duration) row {
			return row{key: key, at: partly.at.Add(after), kind: "order"}
		}
		s.send(append(whole, partly, later("back", 15*time.Second), later("back", 16*time.Second), later("stays", 40*time.Second))...)
		s.Exec("DELETE FROM outbox WHERE aggregateid = 'gone'")
		s.Do(0, "settle --assume-delivered")
		s.attach(aged("unsent", 10*day))

		next := s.newCluster()
		s.stop()
		s.copyTo(next)
		s.stream()
		s.send(aged("after the dump", 0))
		keep := time.Since(partly.at.Add(25 * time.Second)).Round(time.Second)
		s.Start("prune", "--keep", keep.String()).Wait()
		if got := s.count("aggregateid NOT IN ('unsent', 'after the dump')"); got > 1 {
			s.T.Fatalf("prune has left %d old rows", got)
		}
		s.stop()
		s.expire()

		s.switchTo(next)
		said := s.resume()
		s.expectSaid(said, "consumers may have events that the database has lost")
		repeats := s.expectDelivered()
		if s.destination.readsBack { // with the state in Postgres, the dump has the totals of its own time
			s.expectSaid(said, "3 rows of public.outbox from", "rows that were pruned may have returned")
		}
		if old := olderThan(29*day, repeats); len(old) > 0 {
			s.T.Errorf("got %d repeats from periods that have returned whole", len(old))
		}
		s.expectVerified()
		s.expectPruned()
	})
}

func TestTwoMovesInARow(t *testing.T) {
	withEach(t, func(s *shop) {
		s.start()
		old := s.sendYear()
		s.Do(0, "prune --keep 200d")
		s.stop()

		// No bridge runs on the second server.
		for n := range 2 {
			s.expire()
			s.move()
			s.attach(old[1500+100*n].beside(fmt.Sprint("unsent", n)))
			s.write(aged("new", time.Duration(1-n)*time.Hour))
			s.Do(0, continueCommand, "2 rows will be published")
		}

		s.stream()
		s.CaughtUp()
		s.expectOnce()
		s.expectVerified()
		s.expectPruned()
	})
}

// The slot is older than the new rows, as after pg_upgrade has copied it.
func TestASlotThatExistsSendsItsOwnRows(t *testing.T) {
	withEach(t, func(s *shop) {
		s.start()
		s.send(spread("old", 100, year, 2*day)...)
		s.stop()

		for n := range 2 {
			s.expire()
			s.write(aged("new", time.Duration(4-2*n)*time.Hour))
			s.move()
			s.Exec("SELECT pg_create_logical_replication_slot($1, 'pgoutput')", s.Name)
			s.write(aged("new", time.Duration(3-2*n)*time.Hour))

			s.expectSaid(s.resume(), "1 row is left to the slot", "1 row will be published")
			s.expectOnce()
			s.expectVerified()
			s.stop()
		}
	})
}

// The tenants get other OIDs, and count their ids alike.
func TestTablesUnderAPattern(t *testing.T) {
	t.Parallel()

	for _, to := range []destination{kafka, webhook} {
		t.Run(to.name, func(t *testing.T) {
			t.Parallel()
			s := newShop(t, to)
			tenant := func(name string) {
				s.Exec(fmt.Sprintf(`CREATE SCHEMA %s; CREATE TABLE %[1]s.outbox (id bigint PRIMARY KEY, aggregatetype text NOT NULL,
					aggregateid text NOT NULL, type text NOT NULL, payload jsonb, walferry_order timestamptz); CREATE INDEX ON %[1]s.outbox (walferry_order)`, name))
			}
			write := func(name string, id int, age string) {
				s.Exec(fmt.Sprintf(`INSERT INTO %s.outbox VALUES (%d, 'order', 'a', 'placed', '{"key": "a", "seq": %[2]d}', now() - interval '%s')`, name, id, age))
			}
			configure := func() {
				s.configure()
				s.Configure(strings.Replace(s.file(), "table: outbox", "table: 't_*.outbox', time_column: walferry_order", 1))
			}

			tenant("t_a")
			tenant("t_b")
			configure()
			s.Do(0, "init")
			s.stream()
			write("t_a", 1, "9 days")
			write("t_b", 1, "9 days")
			s.CaughtUp()
			s.expire()
			write("t_a", 2, "8 days")
			s.CaughtUp()
			s.stop()

			// The record of t_a must not count for the equal row of t_b.
			s.move()
			configure()
			write("t_b", 2, "1 day")
			tenant("t_new")
			write("t_new", 3, "1 day")

			s.expectSaid(s.resume(), "3 rows agree", "any row of t_new.outbox may be missing", "2 rows will be published")
			if got := len(s.deliveries()); got != 5 {
				t.Errorf("got %d events, want 5", got)
			}
			if got, want := s.verdict(0), (verdict{Verified: 5}); got != want {
				t.Errorf("the audit has found %+v, want %+v", got, want)
			}
		})
	}
}

func TestTwoDeploymentsOfOneTable(t *testing.T) {
	t.Parallel()
	first := newShop(t, kafka)
	first.start()

	second := &shop{Deployment: &site.Deployment{}, destination: webhook, pg: first.pg, audit: first.audit}
	second.Site = &site.Site{T: t, Name: first.Name + "b", DSN: first.DSN, Dir: t.TempDir()}
	second.Path = second.Dir + "/walferry.yaml"
	second.Source = site.Source{Keys: site.Keys{Database: "slot: $NAME, publication: second"}}
	second.Broker = webhook.broker(second.Site)
	second.start()

	old := spread("old", 100, year, 5*day)
	first.send(old...)
	second.owe(old...)
	second.CaughtUp()
	second.stop()

	unsent := aged("behind", 3*day)
	first.send(unsent)
	second.owe(unsent)
	first.stop()
	first.expire()

	first.move()
	first.resume()
	first.Start("prune", "--keep", "1d").Wait()
	if got := first.count("true"); got != 101 {
		t.Fatalf("got %d rows before the second deployment has moved, want 101", got)
	}

	second.DSN = first.DSN
	second.configure()
	second.resume()
	first.expectOnce()
	second.expectOnce()

	second.Start("prune", "--keep", "1d").Wait()
	site.Await(t, "the old rows to go", func() error {
		first.Start("prune", "--keep", "1d").Wait()
		if left := first.count("true"); left > 0 {
			return fmt.Errorf("%d are left", left)
		}
		return nil
	})
}

// The letter's row is in a verified period, between two unsent rows of its key.
func TestOnlyTheRowsAfterAnOpenLetterAreParked(t *testing.T) {
	withEach(t, func(s *shop) {
		s.poison.Table += ", park_keys: true"
		s.burn(s.pg, 5000)
		s.start()
		s.sendLetter(aged("a", 5*day))
		s.attach(aged("a", 9*day))
		s.stop()

		s.move()
		later := aged("a", 0)
		s.Exec(insertSQL("outbox", later))
		s.resume()

		s.expectOnce()
		if got := s.openLetters(); len(got) != 2 || got[1] != later.id() {
			s.T.Errorf("got the open dead letters %v, want the later row parked", got)
		}
		s.expectVerified()
	})
}

// The letter has a higher transaction ID than the row that follows it on the new server.
func TestALetterOfTheFormerServerParksTheRowsOfALaterRepair(t *testing.T) {
	withEach(t, func(s *shop) {
		s.poison.Table += ", park_keys: true"
		s.burn(s.pg, 5000)
		s.start()
		s.sendLetter(aged("a", 5*day))
		s.stop()
		s.move()
		s.resume()
		s.stop()

		s.Exec("SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots")
		later := aged("a", 0)
		s.Exec(insertSQL("outbox", later))
		s.write(aged("b", 0))
		s.Do(0, "repair --yes")

		s.expectOnce()
		if got := s.openLetters(); len(got) != 2 || got[1] != later.id() {
			s.T.Errorf("got the open dead letters %v, want the later row parked", got)
		}
	})
}

// The period differs, so only the letter tells that its row was given up.
func TestADiscardedRowInAPeriodThatDiffersIsNotPublished(t *testing.T) {
	withEach(t, func(s *shop) {
		s.start()
		discarded := aged("discarded", 5*day)
		s.sendDiscarded(discarded)
		s.stop()
		s.write(discarded.beside("a"), discarded.beside("b"))

		s.poison.Sink = ""
		s.move()
		s.resume()

		s.expectOnce()
		s.expectVerified()
		s.expectPruned()
	})
}

// Compaction has removed the tombstone of the key, so only its verified row shows that the unsent one is outdated.
func TestAnOldUnsentRowDoesNotBringADeletedKeyBack(t *testing.T) {
	t.Parallel()
	s := newShop(t, kafka)
	_, err := s.kafkaAdmin().CreateTopic(t.Context(), 1, 1, map[string]*string{"cleanup.policy": kadm.StringPtr("compact,delete")}, s.Topic())
	s.Check(err)
	s.start()

	tombstone := aged("a", 5*day)
	s.Exec("INSERT INTO outbox VALUES ($1, 'order', 'a', 'deleted', NULL, $2)", tombstone.id(), tombstone.at)
	s.CaughtUp()
	s.attach(aged("a", 9*day))
	s.stop()

	deleteRecords(s)
	s.move()
	s.resume()

	if got := s.Broker.Messages(); len(got) > 0 {
		t.Errorf("got %v, want no value for the deleted key", got)
	}
}

// Each command runs a quarter longer than the last before it is killed.
func TestAKillAtEachStep(t *testing.T) {
	withEach(t, func(s *shop) {
		s.start()
		old := s.sendYear()
		s.expire()
		s.attach(old[1000].beside("unsent"))
		s.stop()
		s.move()
		s.write(spread("new", 50, time.Hour, 0)...)

		kills := 0
		for after := 20 * time.Millisecond; ; after += after / 4 {
			command := s.Start(strings.Fields(continueCommand + " --if-new")...)
			select {
			case <-command.Done:
			case <-time.After(after):
				command.Kill()
				kills++
				s.awaitNoSession()
				s.write(aged("later", 0))
				continue
			}

			command.Exit(0)
			break
		}
		s.T.Logf("%d kills", kills)

		s.stream()
		s.CaughtUp()
		repeats := s.expectDelivered()
		if s.destination.readsBack {
			s.expectNone("repeated", repeats)
		}
		for _, e := range repeats {
			if strings.HasPrefix(e.Key, "old") {
				s.T.Fatalf("got a repeat of the verified row %v", e)
			}
		}
		s.expectPruned()
	})
}

// The slot exists by then, so the second command must not take the checkpoint for one whose slot is lost.
func TestAFailureAtTheCheckpointRepeatsNoVerifiedRow(t *testing.T) {
	t.Parallel()
	s := newShop(t, webhook)
	s.start()
	s.sendYear()
	s.stop()
	s.move()
	s.write(aged("new", 0))

	s.Exec(`CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'refused'; END $$;
		CREATE TRIGGER refuse BEFORE INSERT OR UPDATE ON walferry_state.checkpoints FOR EACH ROW WHEN (NEW.key LIKE '%/totals/1') EXECUTE FUNCTION refuse()`)
	s.Do(1, continueCommand, "refused", "run this command again with --if-new")
	if got := s.Query("SELECT count(*) FROM pg_replication_slots WHERE slot_name = $1", s.Name); got != "1" {
		t.Errorf("got %s slots before the checkpoint, want 1", got)
	}
	s.Do(exitRefused, "run")

	s.Exec("DROP TRIGGER refuse ON walferry_state.checkpoints")
	s.Do(0, continueCommand+" --if-new")
	s.stream()
	s.CaughtUp()
	s.expectNone("repeated", olderThan(day, s.expectDelivered()))
	s.expectVerified()
}

// awaitNoSession waits until Postgres has noticed that a command is gone.
func (s *shop) awaitNoSession() {
	s.T.Helper()
	s.AwaitQuery("0", "SELECT count(*) FROM pg_stat_activity WHERE application_name LIKE 'walferry%'")
}

// No row is missing, and the slot counts the ignored one when it passes it.
func TestARowOfASlotThatExistsIsCountedOnce(t *testing.T) {
	t.Parallel()
	s := newShop(t, webhook)
	s.keys.Database = "ignore: {topics: ['$NAME.noise']}"
	s.start()
	s.send(spread("old", 20, year, 2*day)...)
	s.stop()

	s.move()
	s.Exec("SELECT pg_create_logical_replication_slot($1, 'pgoutput')", s.Name)
	s.Exec(insertSQL("outbox", row{key: "a", at: time.Now(), kind: "noise"}))
	s.resume()

	s.expectOnce()
	s.expectVerified()
}

// The store still lists the instance, whose verdict is about the former server.
func TestStatusGivesTheCommandBesideAHaltedInstance(t *testing.T) {
	t.Parallel()
	s := newShop(t, kafka)
	s.poison.Table = ""
	s.start()
	s.Exec(insertSQL("outbox", row{key: "a", at: time.Now(), kind: "order", padding: tooLarge}))
	s.AwaitDo(1, "status", "dlq add")

	s.move()

	s.Do(1, "status", "walferry "+continueCommand)
}
