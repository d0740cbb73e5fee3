package audit

import (
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/site"
)

// A way gets rows of hour 5 into the table without their being sent. The table has three delivered rows of that hour, and three of hour 7.
type way struct {
	name    string
	sources []site.Source
	key     string // of the table's partitions
	unsent  string
	steps   []string // one transaction each
}

var (
	onWAL     = []site.Source{site.WAL}
	onPolling = []site.Source{site.Polling}
	onMarking = []site.Source{site.Marking}
)

var (
	staged   = "CREATE TABLE part (LIKE outbox INCLUDING ALL);"
	fillPart = "INSERT INTO part (seq, at) VALUES (1000, " + hour(5) + "), (1001, " + hour(5) + ");"
	attach   = "ALTER TABLE outbox ATTACH PARTITION part FOR VALUES FROM (1000) TO (2000);"
)

func trigger(assignment string) string {
	return "CREATE FUNCTION f() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN " + assignment + "; RETURN NEW; END$$;" +
		"CREATE TRIGGER z BEFORE INSERT ON outbox FOR EACH ROW EXECUTE FUNCTION f();"
}

var ways = []way{
	{"attached after a savepoint", onWAL, "seq", "2 unsent rows", []string{"BEGIN;" + staged + "SAVEPOINT s;" + fillPart + "RELEASE s;" + attach + "COMMIT"}},
	{"written while unlogged", onWAL, "seq", "2 unsent rows", []string{"ALTER TABLE rest SET UNLOGGED;" + insert("outbox", 2, 5) + "ALTER TABLE rest SET LOGGED"}},
	{"a row is reused for another id", allSources, "", "1 unsent row", []string{"UPDATE outbox SET id = gen_random_uuid() WHERE seq = 1"}},
	{"a trigger sets an old xid", onPolling, "", "2 unsent rows", []string{trigger("NEW.xid := '3'"), insert("outbox", 2, 5)}},
	{"inserted as sent", onMarking, "", "2 unsent rows", []string{trigger("NEW.status := 'sent'"), insert("outbox", 2, 5)}},
	{"marked by somebody else", onMarking, "", "2 unsent rows", []string{insert("outbox", 2, 5) + "UPDATE outbox SET status = 'sent'"}},
}

func (w way) play(s *shop) {
	s.create(w.key)
	s.start()
	s.send(3, 5)
	s.send(3, 7)
	for _, sql := range w.steps {
		s.Exec(sql)
		s.awaitBridge()
	}
	s.expectAlarm(w.unsent, 5)
}

func TestUnsentRowsAreNamedAndKept(t *testing.T) {
	t.Parallel()
	for _, w := range ways {
		t.Run(w.name, func(t *testing.T) { with(t, w.sources, w.play) })
	}
}

// smuggle gives a shop one unsent row in hour 5.
func (s *shop) smuggle() {
	s.Exec("UPDATE outbox SET id = gen_random_uuid() WHERE seq = (SELECT min(seq) FROM outbox WHERE at = " + hour(5) + ")")
}

func TestTheBridgeReportsUnsentRowsEverywhere(t *testing.T) {
	with(t, onWAL, func(s *shop) {
		s.create("")
		s.start()
		s.send(600, 5) // more than one step of the scan
		s.send(600, 7)
		s.AwaitDo(0, "status", "verified up to", "(1,200 rows)\n")
		s.smuggle()
		s.bridge.Stop() // the first audits of a process follow each other quickly
		s.stream()
		standby := s.Run()
		const alarm = "1 unsent row from 2020-01-01 05:30"
		s.bridge.AwaitOutput(alarm)
		s.Do(1, "status", alarm, "walferry repair")
		s.Do(1, "doctor", alarm, "walferry repair")
		standby.AwaitState("standby", "unsent_rows:1")
		_, page := standby.Get("/")
		if got := standby.Metric(`walferry_audit_unsent_rows{database="` + s.Name + `"}`); got != "1" || !strings.Contains(page, alarm) {
			s.T.Errorf("the metric is %q, and the page says:\n%s", got, page)
		}

		s.Do(0, "reconcile --repair", "1 row is published now")
		standby.AwaitState("standby", "unsent_rows:0")
		s.expect(verdict{Verified: 1200})
		s.pruneUntil("0")
	})
}

func TestAnAlarmOutlastsDeletionsAndNewTotals(t *testing.T) {
	with(t, allSources, func(s *shop) {
		s.create("")
		s.start()
		s.send(3, 5)
		s.smuggle()
		s.expect(verdict{Unsent: 1})
		s.Exec("DELETE FROM outbox WHERE seq = 3")
		s.expect(verdict{Unsent: 1})

		s.Use(timed)
		s.bridge.Reload("applied")
		s.send(2, 7)
		s.pruneUntil("2")
		s.Do(0, "repair --dry-run", "1 row will be published") // it knows of the alarm, although the audit is off
		s.Use(timed, audited)
		s.bridge.Reload("applied")
		s.send(1, 9)
		s.expect(verdict{Verified: 1, Unsent: 1})

		s.Do(0, "settle --assume-delivered")
		s.expect(verdict{Verified: 3})
		s.pruneUntil("0")
	})
}

func TestUnsentRowsAreFoundAmongUnknownOnes(t *testing.T) {
	with(t, allSources, func(s *shop) {
		s.create("")
		s.SetUp(timed)
		s.stream()
		s.send(3, 5)
		s.Do(78, "audit", "audit: true")
		s.Use(timed, audited)
		s.bridge.Reload("applied")
		s.send(2, 7)
		s.expect(verdict{Verified: 2, Unknown: 3})
		s.smuggle()
		s.expectAlarm("1 unsent row", 5)
	})
}

// Rows that are sent after a scan are counted and not found, which makes up for a row that is found and not counted.
func TestPruneKeepsAPeriodThatStillGetsRows(t *testing.T) {
	with(t, onWAL, func(s *shop) {
		s.create("")
		s.start()
		s.send(3, 7)
		s.send(3, 5)
		load := s.Load("INSERT INTO outbox (aggregateid, payload, at) VALUES ($1, $2, "+hour(5)+")", 400)
		s.smuggle()
		s.AwaitDo(0, "prune --keep 1d", "deleted 3 rows")
		load.Stop()
		s.expectAlarm("1 unsent row", 5)
	})
}

func TestAnAlarmFollowsItsRows(t *testing.T) {
	with(t, onMarking, func(s *shop) {
		s.create("")
		s.Exec("ALTER TABLE outbox ADD later timestamptz DEFAULT " + hour(9))
		s.start()
		s.send(3, 5)
		s.smuggle()
		for _, status := range []string{"sent", "archived", "sent"} {
			s.Exec("UPDATE outbox SET status = $1", status)
			s.expect(verdict{Unsent: 1})
		}
		s.Use(audited, site.Keys{Table: "time_column: later, order_column: seq"})
		s.AwaitDo(0, "prune --keep 1d", "kept 3 old rows")
		s.bridge.Reload("applied")
		s.AwaitDo(exitUnsent, "audit", "1 unsent row from 2020-01-01 09:30")
		s.Do(0, "prune --keep 1d", "kept 3 old rows")
	})
}
