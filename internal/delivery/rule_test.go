package delivery

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/audit"
)

func byTotals(f Facts) bool {
	return !f.MayBeLost && (f.Period == audit.Verified || f.Period == audit.Changed && !f.Attached)
}

func needed(f Facts) bool { return f.WasIgnored || f.ForCompaction || f.OtherReader }

// rule is the table of the manual. The first line that applies decides.
var rule = []struct {
	row      string
	applies  func(Facts) bool
	decision PruneDecision
}{
	{"It is an open dead letter, or parked.", func(f Facts) bool { return f.State == DeadLetter || f.State == Parked }, IsLetter},
	{"Polling has not sent it: it is pending, held back, or of another status.", func(f Facts) bool { return f.NotSent }, IsNotSent},
	{"You have left it out.", func(f Facts) bool { return f.LeftOut }, IsLeftOut},
	{
		"The totals of its period show more rows or other ids, or did so since the last repair.",
		func(f Facts) bool { return f.Period == audit.Surplus || f.Period == audit.FormerSurplus }, IsInAlarm,
	},
	{"walferry has not reached it yet.", func(f Facts) bool { return f.State == Waiting }, IsNotPassed},
	{"The totals of its period agree, and nothing else needs it.", func(f Facts) bool { return byTotals(f) && !needed(f) }, Done},
	{
		"Neither the audit nor walferry's record of sent rows covers this row.",
		func(f Facts) bool {
			return !byTotals(f) && (f.State == Unknown || f.State == NeverSent || f.State == HeldBack)
		}, IsUnproven,
	},
	{"The totals cannot tell, and it may be a row that was left out.", func(f Facts) bool { return !byTotals(f) && f.MayBeLeftOut }, IsLeftOut},
	{"It may have been ignored, its topic no longer is, and it was neither replayed nor settled.", func(f Facts) bool { return f.WasIgnored }, IsLeftOut},
	{
		"The totals cannot tell, and the publication is `FOR ALL TABLES` on Postgres 19 or later.",
		func(f Facts) bool { return !byTotals(f) && f.State == Delivered && f.MayBeExcluded }, IsUnproven,
	},
	{"A topic is compacted, and another row of its key stays.", func(f Facts) bool { return f.ForCompaction }, IsForCompaction},
	{"Another deployment shares the table, and may still need the row.", func(f Facts) bool { return f.OtherReader }, IsUnreleased},
	{"Otherwise, the streak or a mark proves its delivery.", func(Facts) bool { return true }, Done},
}

// publishing is what a repair does with a row whose record it does not find.
type publishing string

const (
	never  publishing = "not published"
	ifLost publishing = "published if its record is missing"
	always publishing = "published"
)

func cleared(f Facts) bool {
	return f.Period == audit.Surplus && !f.MayBeLost && (f.Row == audit.Verified || f.Row == audit.Changed)
}

func unproven(f Facts) bool {
	if cleared(f) {
		f.Period = f.Row
	}
	return !byTotals(f) && f.State == Unknown
}

func passed(f Facts) bool { return f.State != Waiting && !f.NotSent }

// repairRule is the manual's table for repairs. The first line that applies decides.
var repairRule = []struct {
	row     string
	applies func(Facts) bool
	result  publishing
}{
	{
		"It is a dead letter, parked, discarded, superseded, held back, ignored or left out.",
		func(f Facts) bool {
			return f.LeftOut || !slices.Contains([]State{Unknown, Delivered, Waiting}, f.State)
		}, never,
	},
	{
		"Its period has unsent rows, and the totals do not show that these are other rows.",
		func(f Facts) bool { return passed(f) && f.Period == audit.Surplus && !cleared(f) }, always,
	},
	{"Neither the totals, nor the streak, nor a mark proves its delivery.", func(f Facts) bool { return passed(f) && unproven(f) }, always},
	{
		"Its period had unsent rows, and the publication is `FOR ALL TABLES` on Postgres 19 or later.",
		func(f Facts) bool { return passed(f) && f.Period == audit.FormerSurplus && f.MayBeExcluded }, always,
	},
	{"Another relay has marked it.", func(f Facts) bool { return f.OtherRelay }, never},
	{"You have settled it, and no later loss, such as a deleted topic, may have affected it.", func(f Facts) bool { return f.Settled }, never},
	{"Any other row.", func(Facts) bool { return true }, ifLost},
}

func TestARepairFollowsTheRule(t *testing.T) {
	allFacts(func(f Facts) {
		if f.State == NeverSent { // only a RepairDecision has this state
			return
		}
		got := never
		switch r := f.ForRepair(); {
		case r.Publishes(false):
			got = always
		case r.Publishes(true):
			got = ifLost
		}
		if f.MayBeMissing() != (got == always) || f.ForComparison().Publishes(false) {
			t.Fatalf("%+v: the row is %s, but the commands disagree", f, got)
		}
		for _, line := range repairRule {
			if !line.applies(f) {
				continue
			}
			if got != line.result {
				t.Fatalf("%+v: got %q, want %q: %s", f, got, line.result, line.row)
			}
			return
		}
	})
}

func allFacts(visit func(Facts)) {
	for state := Unknown; state <= Ignored; state++ {
		for period := audit.Unknown; period <= audit.FormerSurplus; period++ {
			for row := audit.Unknown; row <= audit.Surplus; row++ {
				for bits := range 1 << 11 {
					bit := func(i int) bool { return bits>>i&1 == 1 }
					visit(Facts{state, period, row, bit(0), bit(1), bit(2), bit(3), bit(4), bit(5), bit(6), bit(7), bit(8), bit(9), bit(10)})
				}
			}
		}
	}
}

func TestDecideFollowsTheRule(t *testing.T) {
	allFacts(func(f Facts) {
		for _, line := range rule {
			if !line.applies(f) {
				continue
			}
			if got := Decide(f); got != line.decision {
				t.Fatalf("%+v: got %s, want %s: %s", f, got, line.decision, line.row)
			}
			return
		}
	})
}

func TestTheManualHasTheRule(t *testing.T) {
	manual, err := os.ReadFile("../../docs/reference/delivery.md")
	if err != nil {
		t.Fatal(err)
	}
	var table strings.Builder
	for _, line := range rule {
		result := fmt.Sprintf("stays: `%s`", line.decision)
		if line.decision == Done {
			result = "may be deleted"
		}
		fmt.Fprintf(&table, "| %s | %s |\n", line.row, result)
	}
	var repairs strings.Builder
	for _, line := range repairRule {
		fmt.Fprintf(&repairs, "| %s | %s |\n", line.row, line.result)
	}
	for _, want := range []string{table.String(), repairs.String()} {
		if !strings.Contains(string(manual), want) {
			t.Errorf("docs/reference/delivery.md lacks this table:\n%s", want)
		}
	}
}

func TestARepairPublishesNoRowThatIsWithheld(t *testing.T) {
	allFacts(func(f Facts) {
		withheld := f.State.Open() || f.State == Discarded || f.State == Superseded || f.State == LeftOut || f.State == Ignored || f.LeftOut || f.NotSent
		if f.MayBeMissing() && (withheld || Decide(f) == Done) {
			t.Fatalf("%+v: a repair would publish the row", f)
		}
	})
}

func TestOnlyACommandThatLeavesRowsOwes(t *testing.T) {
	for _, c := range []struct {
		table tableStreak
		want  bool
	}{
		{tableStreak{XIDs: ranges{100}}, false}, // a break alone
		{tableStreak{XIDs: ranges{0}, Checked: 50}, false},
		{tableStreak{XIDs: ranges{0, 50, 100}, Checked: 50}, false},
		{tableStreak{XIDs: ranges{0, 49, 50}, Checked: 50}, true},
		{tableStreak{XIDs: ranges{10}, Checked: 50}, true},
	} {
		if got := c.table.owes(); got != c.want {
			t.Errorf("%+v: got %t", c.table, got)
		}
	}
}

// An earlier release has kept its totals when the dead letters moved, and has only begun the streak anew.
func TestInheritedTotalsProveNothingBeforeTheStreak(t *testing.T) {
	for restarts, want := range map[bool]PruneDecision{false: IsUnproven, true: Done} {
		s := &Streak{streakRecord: streakRecord{RestartsTotals: restarts, Tables: map[string]*tableStreak{"public.outbox": {XIDs: ranges{100}}}}}
		s.inherit()
		b := &Evidence{streak: s}
		decisionFor := func(xid uint64) PruneDecision {
			return Decide(b.factsOf(RowHeader{Table: "public.outbox", XID: xid}, Unknown, audit.Verified))
		}
		if got := decisionFor(99); got != want || decisionFor(100) != Done {
			t.Errorf("restarts: %t: got %s before the streak and %s in it, want %s and done", restarts, got, decisionFor(100), want)
		}
	}
}
