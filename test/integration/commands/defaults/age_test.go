package defaults

import (
	"regexp"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/site"
)

func TestANewTableIsAuditedAndPrunedWhateverItsIDsAre(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	s.useNewFile("keep: 7d", "keep: 9d")
	s.Do(0, "init", "delivered rows are deleted after 9d")
	s.stream()

	for _, age := range []string{"30 days", "1 day"} {
		s.fill("outbox", 100, randomID, age)
		s.fill("outbox", 100, uuidv7(age), age)
	}
	s.CaughtUp()

	s.Do(0, "doctor")
	s.AwaitDo(0, "prune --keep 7d")
	s.AwaitQuery("200", "SELECT count(*) FROM outbox")
	s.AwaitDo(0, "audit --json", `"verified_rows": 200`, `"unknown_rows": 0`)
}

func TestTheTimeColumnKeepsTheOrderWithinATransaction(t *testing.T) {
	t.Parallel()
	for _, by := range []string{"init", "init --print"} {
		t.Run(by, func(t *testing.T) {
			t.Parallel()
			s := newShop(t)
			s.Use(audited, site.Keys{Table: "time_column: walferry_order"})
			said := s.Do(0, by)
			if by != "init" {
				s.Exec(said)
			}

			s.Exec("INSERT INTO outbox (aggregatetype, aggregateid, type) SELECT 'order', 'a', 'placed' || pg_sleep(0.001 * n) FROM generate_series(1, 3) n")
			s.AwaitQuery("3", "SELECT count(DISTINCT walferry_order) FROM outbox")
			s.AwaitQuery("1", "SELECT count(*) FROM pg_indexes WHERE indexdef LIKE '%public.outbox USING btree (walferry_order)'")
		})
	}
}

func TestOnlyAFileForANewTableDeletesRows(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	expect := func(when string, want bool, flags ...string) {
		t.Helper()
		file, _ := s.newFile(flags...)
		if strings.Contains(file, activeKeep) != want || strings.Contains(file, activeTime) != want {
			t.Errorf("%s: want keep and time_column to be active: %v, got\n%s", when, want, file)
		}
	}

	expect("without a table", true)
	expect("for polling", true, "--source", "poll")
	expect("without a store", false, "--source", "poll", "--sink", "file", "--url", "-", "--brokers", "")
	expect("without Postgres", false, "--dsn", s.DSNOf("nobody"))

	s.useNewFile()
	s.Do(0, "init")
	expect("written again", false)
	expect("written again by name", false, "--name", s.Name)
	expect("for a second destination", false, "--name", "second", "--sink", "file", "--brokers", "")
	expect("fitted", false, "--table", "outbox")
}

func TestAFileThatIsWrittenAgainNamesTheKeysThatItLoses(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	flags := []string{"--name", s.Name, "--sink", "file", "--url", s.Dir + "/events", "--brokers", ""}
	file, _ := s.newFile(flags...)
	file, _, _ = strings.Cut(file, "admin:")
	s.Configure(file)
	s.Do(0, "init")
	s.stream().Stop()

	if _, said := s.newFile(flags...); !strings.Contains(said, "the deployment has keep and outbox.time_column") {
		t.Errorf("got no warning: %s", said)
	}
}

// byDays has the partitions of the manual: one for all earlier ids, one for some days, and one for the rest.
const byDays = `CREATE TABLE outbox (id uuid PRIMARY KEY, aggregatetype text NOT NULL, aggregateid text NOT NULL, type text NOT NULL,
		payload json, walferry_order timestamptz DEFAULT clock_timestamp()) PARTITION BY RANGE (id);
	CREATE INDEX ON outbox (walferry_order);
	CREATE TABLE expired PARTITION OF outbox FOR VALUES FROM (MINVALUE) TO (uuidv7(-interval '20 days'));
	CREATE TABLE expiring PARTITION OF outbox FOR VALUES FROM (uuidv7(-interval '9 days')) TO (uuidv7(-interval '6 days 20 hours'));
	CREATE TABLE rest PARTITION OF outbox DEFAULT`

func TestAPartitionOfUUIDv7IsDroppedWhenItHasExpired(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	s.Exec(byDays)
	byOrder := site.Keys{Table: "time_column: walferry_order"}
	s.SetUp(audited, byOrder)
	bridge := s.stream()
	s.fill("outbox", 10, uuidv7("30 days"), "30 days")
	s.fill("outbox", 10, uuidv7("8 days"), "8 days")
	s.CaughtUp()
	bridge.Stop()

	// keep waits until it can drop the partition that expires next.
	s.Use(audited, byOrder, site.Keys{Database: "keep: 7d"})
	s.stream()
	s.AwaitQuery("true", "SELECT (to_regclass('expired') IS NULL)::text")
	s.AwaitDo(0, "status", "pruned")
	s.expectRows("expiring", "10")
	s.AwaitDo(0, "audit --json", `"unknown_rows": 0`)
}

func TestAYoungRowWithAnOldIDKeepsItsPartition(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	s.Exec(byDays)
	s.SetUp(audited, site.Keys{Table: "time_column: walferry_order"})
	s.stream()
	s.fill("outbox", 10, uuidv7("30 days"), "30 days")
	s.fill("outbox", 1, uuidv7("30 days"), "1 hour")
	s.CaughtUp()

	s.AwaitDo(0, "prune --keep 7d")
	s.expectRows("expired", "1")
}

// oldTables are tables whose ids tell no age.
var oldTables = map[string]string{
	"of init": `CREATE TABLE outbox (id uuid PRIMARY KEY DEFAULT gen_random_uuid(), aggregatetype text, aggregateid text, type text, payload json,
		walferry_order timestamptz DEFAULT clock_timestamp())`,
	"serial": `CREATE TABLE outbox (id bigserial PRIMARY KEY, aggregatetype text, aggregateid text, type text, payload json)`,
	"partitioned": `CREATE TABLE outbox (id uuid PRIMARY KEY DEFAULT gen_random_uuid(), aggregatetype text, aggregateid text, type text, payload json)
			PARTITION BY HASH (id);
		CREATE TABLE even PARTITION OF outbox FOR VALUES WITH (MODULUS 2, REMAINDER 0);
		CREATE TABLE odd PARTITION OF outbox FOR VALUES WITH (MODULUS 2, REMAINDER 1)`,
}

// refuseScans fails each statement that has scanned rows in a transaction which locks writers out.
const refuseScans = `CREATE FUNCTION refuse_scans() RETURNS event_trigger LANGUAGE plpgsql AS $$ BEGIN
		IF EXISTS (SELECT FROM pg_locks JOIN pg_stat_xact_user_tables ON relid = relation
				WHERE pid = pg_backend_pid() AND mode IN ('ShareLock', 'AccessExclusiveLock') AND seq_tup_read > 0) THEN
			RAISE 'writers wait for a scan';
		END IF;
	END $$;
	CREATE EVENT TRIGGER refuse_scans ON ddl_command_end EXECUTE FUNCTION refuse_scans()`

func TestDoctorFailsUntilTheRowsOfAnOlderTableHaveAnAge(t *testing.T) {
	t.Parallel()
	for name, create := range oldTables {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newShop(t)
			s.Exec(create)
			s.SetUp(audited)
			bridge := s.stream()
			s.Write("a1", "a2", "a3")
			s.CaughtUp()
			s.Exec(refuseScans)

			said := s.Do(1, "doctor", "have no age", "set outbox.time_column: walferry_order")
			for _, statement := range regexp.MustCompile(`(?m)(BEGIN;|CREATE INDEX).*;$`).FindAllString(said, -1) {
				s.Exec(statement)
			}
			bridge.Stop()
			s.Use(audited, site.Keys{Table: "time_column: walferry_order"})
			s.stream()

			s.AwaitDo(0, "doctor")
			s.AwaitDo(0, "prune --keep 1ms")
			s.AwaitQuery("0", "SELECT count(*) FROM outbox")
		})
	}
}

func TestDoctorAcceptsATableWhoseWritersHaveChangedToUUIDv7(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	s.SetUp(audited)
	s.stream()
	s.fill("outbox", 500, randomID, "1 day")
	s.Write("a1")
	s.CaughtUp()

	s.Do(0, "doctor")
}

func TestOneOldUUIDv7HidesNoRandomIDs(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	s.SetUp(audited)
	s.stream()
	s.fill("outbox", 1, uuidv7("2 days"), "2 days")
	s.fill("outbox", 500, randomID, "1 day")
	s.CaughtUp()

	s.Do(1, "doctor", `column "id" has no UUIDv7`)
}

func TestDoctorFailsWhileWritersLeaveTheTimeEmpty(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	s.useNewFile()
	s.Do(0, "init")
	s.stream()
	s.Exec("INSERT INTO outbox (aggregatetype, aggregateid, type, walferry_order) SELECT 'order', 'a', 'placed', NULL FROM generate_series(1, 50)")
	s.CaughtUp()
	s.Do(1, "doctor", `column "walferry_order" is NULL`, "leave that column to its default")

	s.Write("a1")
	s.CaughtUp()
	doctor := s.Start("doctor")
	doctor.Wait()
	if strings.Contains(doctor.Output(), "have no age") {
		t.Errorf("the advice has not helped: %s", doctor.Output())
	}
}

func TestDoctorGivesTheSizeOfATableThatNothingPrunes(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	s.SetUp()
	bridge := s.stream()
	s.fill("outbox", 100, randomID, "1 day")
	s.CaughtUp()

	s.Do(0, "doctor", "no row is deleted from public.outbox: ", " KiB so far", "set keep: 7d")

	bridge.Stop()
	s.Use(site.Keys{Database: "keep: 7d"})
	s.Do(1, "doctor", "have no age")
	s.expectRows("outbox", "100")
}
