package defaults

import (
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/site"
)

const (
	createBilling  = "CREATE TABLE billing (LIKE outbox INCLUDING ALL)"
	publishBilling = "ALTER PUBLICATION p ADD TABLE billing"
)

// running returns a shop whose bridge has published one event.
func running(t *testing.T, keys ...site.Keys) (shop, *site.Process) {
	s := newShop(t)
	s.SetUp(keys...)
	bridge := s.stream()
	s.Write("a1")
	s.CaughtUp()
	return s, bridge
}

// add puts a table or a pattern into the file.
func (s shop) add(table string) {
	s.edit("outbox: [", "outbox: [{table: '"+table+"', topic: '$NAME.billing'}, ")
}

func (s shop) expectBilled(events int) {
	s.T.Helper()
	s.ExpectIn(s.Name+".billing", strings.Repeat("1 ", events))
}

func TestTheEarlierRowsOfAnAddedTableAreUnsent(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ migration, entry, cure string }{
		"init publishes it":         {createBilling, "billing", "repair --yes"},
		"a migration publishes it":  {createBilling + ";" + publishBilling, "billing", "repair --yes"},
		"as a pattern":              {createBilling, "public.bill*", "repair --yes"},
		"consumers do not need any": {createBilling + ";" + publishBilling, "billing", "settle --assume-delivered"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, bridge := running(t, audited)
			s.Exec(c.migration)
			s.fill("billing", 5, uuidv7("3 days"), "3 days")
			s.CaughtUp()

			s.add(c.entry)
			s.Do(0, "init", `"billing" has rows`, "walferry repair", "walferry settle")
			bridge.Reload("applied")
			s.fill("billing", 1, uuidv7("0"), "0")
			s.expectBilled(1)

			s.AwaitDo(1, "status", "5 unsent rows")
			s.Do(exitUnsent, "audit")
			s.AwaitDo(0, c.cure)
			s.AwaitDo(0, "status")
			s.Do(0, "audit --json", `"verified_rows": 7`)
			if strings.HasPrefix(c.cure, "repair") {
				s.expectBilled(6)
			} else {
				s.expectBilled(1)
			}
		})
	}
}

func TestAnAddedTableWithoutEarlierRowsNeedsNoDecision(t *testing.T) {
	t.Parallel()
	s, bridge := running(t, audited)
	s.Exec(createBilling)
	s.add("billing")
	if said := s.Do(0, "init"); strings.Contains(said, `" has rows`) {
		t.Errorf("init speaks of earlier rows: %s", said)
	}

	s.fill("billing", 5, uuidv7("0"), "0") // the leader waits at the first
	bridge.Reload("applied")
	s.expectBilled(5)
	s.AwaitDo(0, "audit --json", `"verified_rows": 6`)
	s.AwaitDo(0, "status")
}

func TestRowsThatWereSentUnderAnotherNameRaiseNoAlarm(t *testing.T) {
	t.Parallel()
	s, bridge := running(t, audited)
	bridge.Stop()
	s.Exec("ALTER TABLE outbox RENAME TO events")
	s.edit("table: outbox", "table: events")
	if said := s.Do(0, "init"); strings.Contains(said, `" has rows`) {
		t.Errorf("init speaks of earlier rows: %s", said)
	}

	s.stream()
	s.AwaitDo(0, "audit --json", `"unsent_rows": 0`)
}

func TestAnUnchangedFileIgnoresAnotherOutboxInItsPublication(t *testing.T) {
	t.Parallel()
	s, bridge := running(t, audited)
	s.Exec(createBilling + ";" + publishBilling)
	s.fill("billing", 5, uuidv7("0"), "0")
	bridge.Stop()

	s.stream()
	s.Write("a2")
	s.Expect("a1 a2")
	s.AwaitDo(0, "audit --json", `"verified_rows": 2`)
	s.Do(0, "status")
}

func TestWithoutTheAuditDoctorNamesAnAddedTable(t *testing.T) {
	t.Parallel()
	s, bridge := running(t)
	s.Exec(createBilling + ";" + publishBilling)
	s.fill("billing", 5, uuidv7("0"), "0")
	s.CaughtUp()

	s.add("billing")
	s.Do(0, "init", `"billing" has rows`)
	bridge.Reload("applied")
	s.AwaitDo(0, "doctor", "of public.billing", "may never have been sent", "walferry repair")
	s.AwaitDo(0, "repair --yes")
	s.expectBilled(5)
}
