package audit

import (
	"os"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/delivery/readers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// second returns another deployment for the same table, with a name, a slot and a broker of its own.
func (s *shop) second() *shop {
	other := site.New(s.T)
	other.DSN = s.DSN
	return newShop(other, s.Source)
}

func TestARowIsDeletedOnlyWhenEachReaderHasPassedIt(t *testing.T) {
	with(t, []site.Source{site.WAL, site.Polling}, func(a *shop) {
		a.create("")
		a.start()
		b := a.second()
		b.SetUp(timed)
		a.Exec(insert("outbox", 4, 5))
		a.AwaitDo(0, "prune --keep 1d", "deleted 0 rows", "kept 4 old rows that another walferry still needs", b.Name, "DELETE FROM walferry_readers.tables")
		a.Start("doctor").AwaitOutput("only after these other readers have passed them")

		b.stream()
		a.pruneUntil("0")
		b.expectEvents(4)

		b.bridge.Stop()
		a.Exec(insert("outbox", 2, 7))
		a.AwaitDo(0, "prune --keep 1d", "kept 2 old rows that another walferry still needs")
		b.AwaitDo(0, "drop --yes", "dropped its entry")
		a.pruneUntil("0")
	})
}

func TestAnotherReadersDeadLetterHoldsOnlyItsRow(t *testing.T) {
	with(t, onWAL, func(a *shop) {
		a.create("")
		a.start()
		b := a.second()
		b.SetUp(timed, site.Keys{Table: "on_poison: dead_letter", Sink: "max_record: 1KiB"})
		a.Exec("INSERT INTO outbox (at, payload) VALUES (" + hour(5) + ", to_json(repeat('x', 1500)))")
		a.Exec(insert("outbox", 3, 5))
		b.stream()
		a.pruneUntil("1")
		a.Do(0, "prune --keep 1d", "kept 1 old row that another walferry still needs", "dead_letter")
	})
}

func TestAReaderWithdrawsItsReleaseWhenItFindsUnsentRows(t *testing.T) {
	with(t, onWAL, func(b *shop) {
		b.create("")
		b.start()
		a := b.second()
		a.SetUp(timed)
		a.stream()
		b.send(3, 5)
		a.AwaitDo(0, "prune --keep 1d --dry-run", "would delete 3 rows")
		b.smuggle()
		b.expect(verdict{Unsent: 1})
		a.AwaitDo(0, "prune --keep 1d --dry-run", "would delete 0 rows", "keeps as alarm")
		b.Do(0, "repair --yes")
		a.pruneUntil("0")
	})
}

// gate makes each DELETE of an outbox row wait until the table gate is empty.
const gate = `CREATE TABLE gate AS SELECT 1;
	CREATE FUNCTION await_gate() RETURNS trigger LANGUAGE plpgsql AS
		'BEGIN WHILE EXISTS (SELECT FROM public.gate) LOOP PERFORM pg_sleep(0.05); END LOOP; RETURN old; END';
	CREATE TRIGGER gate BEFORE DELETE ON outbox FOR EACH ROW EXECUTE FUNCTION await_gate()`

func TestAPruneThatHasBegunRespectsAWithdrawal(t *testing.T) {
	with(t, onWAL, func(a *shop) {
		a.create("")
		a.Exec(gate)
		a.start()
		b := a.second()
		b.SetUp(timed)
		b.stream()
		a.send(3, 5)
		a.AwaitDo(0, "prune --keep 1d --dry-run", "would delete 3 rows")

		prune := a.Start("prune", "--keep", "1d")
		a.AwaitQuery("1", "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'PgSleep'")
		b.bridge.Stop() // or it would release the rows again
		b.withdraw()
		a.Exec("DELETE FROM gate")
		prune.Exit(0, "deleted 0 rows", "kept 3 old rows that another walferry still needs")
	})
}

func TestAReportThatHasBegunDoesNotUndoAWithdrawal(t *testing.T) {
	with(t, onWAL, func(s *shop) {
		s.create("")
		s.SetUp(timed)
		report := func(list *readers.List) {
			s.Check(list.Report(t.Context(), s.Connect(), "public.outbox", readers.Release{Passed: 100}))
		}
		const passed = "SELECT passed FROM walferry_readers.tables"

		before := s.readers()
		s.withdraw()
		report(before)
		if got := s.Query(passed); got != "0" {
			s.T.Errorf("the older report has released the transactions below %s", got)
		}
		report(s.readers())
		if got := s.Query(passed); got != "100" {
			s.T.Errorf("the next report has released the transactions below %s, want 100", got)
		}
	})
}

// reader returns what the list of readers needs of the shop's configuration.
func (s *shop) reader() *config.Database {
	return &config.Database{Slot: s.Name, Outbox: []config.Outbox{{Table: "public.outbox"}}}
}

func (s *shop) readers() *readers.List {
	list, err := readers.Read(s.T.Context(), s.Connect(), s.reader())
	s.Check(err)
	return list
}

func (s *shop) withdraw() { s.Check(readers.Withdraw(s.T.Context(), s.Connect(), s.reader())) }

func TestAComparisonThatMissesAReleasedRowWithdrawsTheRelease(t *testing.T) {
	with(t, onWAL, func(a *shop) {
		a.create("")
		a.SetUp(timed)
		a.stream()
		b := a.second()
		b.SetUp(timed)
		b.stream()
		b.send(3, 5)
		b.smuggle()
		a.AwaitDo(0, "prune --keep 1d --dry-run", "would delete 3 rows")
		b.Do(exitUnsent, "reconcile")
		b.bridge.Stop()
		a.Do(0, "prune --keep 1d", "that another walferry still needs")
	})
}

func TestAReleaseDoesNotCoverALaterPartition(t *testing.T) {
	with(t, onWAL, func(a *shop) {
		a.create("seq")
		a.start()
		b := a.second()
		b.SetUp(timed)
		b.stream()
		a.Exec(staged + fillPart)
		a.send(1, 7)
		a.pruneUntil("0")
		b.bridge.Stop()
		a.Exec(attach)
		a.AwaitDo(0, "repair --yes")
		a.AwaitDo(0, "prune --keep 1d", "kept 2 old rows that another walferry still needs")
	})
}

func TestAReaderThatIsNotRegisteredBlocksNothing(t *testing.T) {
	with(t, onWAL, func(a *shop) {
		a.create("")
		a.start()
		b := a.second()
		b.SetUp(timed)
		a.Exec("DELETE FROM walferry_readers.tables WHERE reader = $1", "slot "+b.Name) // as an earlier release leaves it
		a.Do(1, "doctor", "are not registered: slot "+b.Name)
		a.send(2, 5)
		a.pruneUntil("0")
	})
}

func TestATableThatJoinsUnderARunningLeaderLosesNothing(t *testing.T) {
	t.Parallel()
	for name, add := range map[string]func(*shop){
		"init":      func(s *shop) { s.Do(0, "init", "added") },
		"migration": func(s *shop) { s.Exec(s.Do(0, "init --print")) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := webhookShop(site.New(t), site.WAL)
			s.create("")
			s.start()
			s.Exec("CREATE TABLE second (LIKE outbox INCLUDING ALL); CREATE TABLE foreign_one (LIKE outbox); ALTER PUBLICATION p ADD TABLE foreign_one")
			s.Exec("INSERT INTO foreign_one SELECT gen_random_uuid(), 1, 'order', 'k'")
			s.send(1, 5)

			older, err := os.ReadFile(s.Path)
			s.Check(err)
			newer := strings.Replace(string(older), "outbox: [", "outbox: [{table: second, time_column: at, topic: '"+s.Name+".{aggregatetype}'}, ", 1)
			s.Check(os.WriteFile(s.Path, []byte(newer), 0o600))
			add(s)
			s.Exec(insert("second", 3, 5))
			s.bridge.AwaitOutput("which `walferry init` has added for this slot")
			s.bridge.Reload("applied")
			s.awaitBridge()
			s.expectEvents(4)
		})
	}
}

func TestPollingReportsRowsThatVanish(t *testing.T) {
	with(t, onMarking, func(s *shop) {
		s.create("at")
		s.Exec(`CREATE TABLE early PARTITION OF outbox FOR VALUES FROM ('2020-01-01 00:00Z') TO ('2020-01-01 06:00Z');
			CREATE TABLE late PARTITION OF outbox FOR VALUES FROM ('2020-01-01 06:00Z') TO ('2020-01-02Z')`)
		s.start()
		s.AwaitQuery("true", "SELECT progress -> 'public.outbox' ? 'removals' FROM walferry_poll.pollers")
		s.Exec("INSERT INTO outbox (at) VALUES ('2019-01-01'), ('2019-01-01')")
		s.awaitBridge()
		s.bridge.Stop()
		s.Exec("DROP TABLE late")
		s.pruneUntil("0") // it deletes two rows, and drops the other partition

		s.Exec("INSERT INTO outbox DEFAULT VALUES; DELETE FROM outbox")
		s.AwaitQuery("3", "SELECT n_tup_del FROM pg_stat_user_tables WHERE relname = 'rest'")
		s.stream()
		s.AwaitDo(0, "status", "has deleted 1 of the rows", "needs source: wal", "dropped or detached 1 of the partitions")
		s.Do(1, "doctor", "those that were pending are lost")
	})
}

func TestAServiceThatDeletesItsEventsAtOnceIsTold(t *testing.T) {
	with(t, onPolling, func(s *shop) {
		s.create("")
		s.start()
		s.AwaitQuery("true", "SELECT progress -> 'public.outbox' ? 'removals' FROM walferry_poll.pollers")
		s.Exec(insert("outbox", 10, 5) + "TRUNCATE outbox")
		s.bridge.AwaitOutput("TRUNCATE has emptied")
		s.Exec(insert("outbox", 7, 5) + "DELETE FROM outbox")
		s.bridge.AwaitOutput("has deleted 7 of the rows")
	})
}

func TestNoRowsAreReadForAReaderWithoutItsSlot(t *testing.T) {
	with(t, onWAL, func(a *shop) {
		a.create("")
		a.Exec("CREATE INDEX ON outbox (at)")
		a.SetUp(audited, timed)
		b := a.second()
		b.SetUp(timed)
		a.Exec("SELECT pg_drop_replication_slot($1)", b.Name)
		a.Exec(insert("outbox", 3, 5))
		a.Run().AwaitState("streaming", "verified_rows:3") // the first audit follows the first release
		if got := a.Query("SELECT max(passed) FROM walferry_readers.tables"); got != "0" {
			a.T.Errorf("the bridge has judged the rows of the transactions below %s", got)
		}

		b.Do(0, "recover")
		b.stream()
		b.pruneUntil("0")
	})
}

func TestInitAddsNoReaderBesideAPollerThatDeletes(t *testing.T) {
	with(t, []site.Source{site.Polling}, func(poller *shop) {
		const reason = "does not keep the rows of table public.outbox"
		deleting := site.Keys{Table: "progress: {by: delete}"}
		poller.create("")
		poller.SetUp(timed, deleting)
		slot := poller.second()
		slot.Source = site.WAL
		slot.Use(timed)
		slot.Do(1, "init", reason)

		poller.SetUp(timed) // as the hint says
		slot.Do(0, "init")
		poller.Use(timed, deleting)
		poller.Do(1, "init --accept-gap", reason)

		for _, s := range []*shop{poller, slot} {
			s.stream()
			s.bridge.AwaitOutput(reason)
			s.Do(0, "init", "warning: ", reason)
		}
		poller.bridge.Stop()
		poller.Do(0, "drop --yes")
		poller.Do(1, "init", reason)
		poller.Do(1, "init --accept-gap", reason)
	})
}
