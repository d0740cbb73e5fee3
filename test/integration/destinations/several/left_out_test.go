package several

import (
	"regexp"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/site"
)

func TestRepairNamesTheEntriesThatItLeavesOut(t *testing.T) {
	t.Parallel()
	s := site.New(t)
	shop, _ := newHook(s, "shop", site.WAL)
	billing, _ := newHook(s, "billing", site.WAL)
	archive := newEntry(s, "archive", site.WAL, brokers.File(s))
	s.Exec(`CREATE TABLE outbox (id uuid NOT NULL DEFAULT gen_random_uuid(), aggregatetype text, aggregateid text, type text, payload jsonb)
		PARTITION BY LIST (aggregateid)`)
	configure(billing, shop, archive)
	s.Do(0, "init")
	s.Exec(`CREATE TABLE attached (LIKE outbox INCLUDING DEFAULTS);
		INSERT INTO attached VALUES (DEFAULT, 'order', 'a', 'Placed', '"a1"')`)
	s.Exec("ALTER TABLE outbox ATTACH PARTITION attached DEFAULT")
	s.Exec("SELECT pg_drop_replication_slot($1)", shop.slot())

	if plan := s.Do(0, "repair --dry-run --json"); strings.Count(plan, `"not_checked": true`) != 2 {
		t.Errorf("want two entries that are not checked:\n%s", plan)
	}
	said := s.Do(0, "repair --yes")
	follow := func(e *entry, step string) {
		t.Helper()
		command := regexp.MustCompile(e.name + ": not checked.*" + step + " `walferry ([^`]+)`").FindStringSubmatch(said)
		if command == nil {
			t.Fatalf("want a step for %s:\n%s", e.name, said)
		}
		s.Do(0, command[1]+" --yes")
		e.Expect("a1")
	}
	follow(archive, "After that, run")
	billing.awaitState(s.Run(), "streaming")
	follow(billing, "start walferry, and run")
}

func TestDoctorNamesTheEntriesWithoutATestEvent(t *testing.T) {
	t.Parallel()
	s := site.New(t)
	shop, _ := newHook(s, "shop", site.WAL)
	configure(shop, newEntry(s, "archive", site.WAL, brokers.File(s)))
	s.Do(1, "doctor --send-test-event", "left out: database archive") // nothing is set up
}
