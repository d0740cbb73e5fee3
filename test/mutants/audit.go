package main

const audit = "internal/audit/"

var byCrashesOfTotals = checker{"./internal/audit", "TestEachAcknowledgedRowCountsOnceAcrossCrashes"}

var bySearches = checker{"./internal/audit", "TestTheSearchNeverClearsAnUnsentRow"}

var byResets = checker{"./internal/audit", "TestTotalsCountOnlyTheirOwnTable"}

// ofAudit are the bugs to plant in the totals, and in the rules that judge by them.
var ofAudit = []mutant{
	{
		name:    "totals-count-in-flight",
		repeats: "a row is counted when it is sent, and not when it is acknowledged",
		edits:   []edit{{audit + "stream.go", "if !p.Covers(row.at.Commit, row.at.Index) {", "if false {"}},
		checker: byCrashesOfTotals,
		says:    "rows are counted",
	},
	{
		name:    "totals-count-twice",
		repeats: "totals are taken to stand where the checkpoint does, although the store writes one key at a time",
		edits:   []edit{{audit + "stream.go", "!s.Last.before(row.at) || ", ""}},
		checker: byCrashesOfTotals,
		says:    "rows are counted",
	},
	{
		name:    "totals-count-former-table",
		repeats: "the backlog of a dropped table is counted for its namesake, and proves rows that were not sent",
		edits:   []edit{{audit + "stream.go", "if source.ByOID {", "if false {"}},
		checker: byResets,
		says:    "rows are counted",
	},
	{
		name:    "totals-inherit-rows-in-flight",
		repeats: "rows that are in flight while their table is replaced are counted for the new one",
		edits:   []edit{{audit + "stream.go", "s.redirect(key, keyOfOID(0))", ""}},
		checker: byResets,
		says:    "rows are counted",
	},
	{
		name:    "returning-table-is-new",
		repeats: "the rows that a former entry has sent are reported as unsent",
		edits:   []edit{{"internal/source/history/memory.go", "p.Until == 0 && matchesAny(p.Tables, name)", "true"}},
		checker: checker{"./internal/source/history", "TestATableThatReturnsUnderAPatternIsNotNew"},
		says:    "got the new tables",
	},
	{
		name:    "put-back-passes-for-reset",
		repeats: "a table that has left the publication for a while is taken for a new one",
		edits:   []edit{{"internal/source/history/memory.go", `t.Published != "" && t.Published != now`, "false"}},
		checker: checker{"./internal/source/history", "TestWhichTablesAreReplaced"},
		says:    "put back",
	},
	{
		name:    "settlement-follows-name",
		repeats: "a settlement releases the rows of a table that has taken a settled name: ours",
		edits:   []edit{{"internal/delivery/settle.go", "sawOtherTable || mayHaveSeenFormer", "sawOtherTable && mayHaveSeenFormer"}},
		checker: checker{"./internal/delivery", "TestASettlementHoldsOnlyForItsTable"},
		says:    "got settled true",
	},
	{
		name:    "audit-corrects-busy-period",
		repeats: "rows that are sent but not visible yet are taken for deleted ones",
		edits:   []edit{{audit + "check.go", "confirmed := p.repeated && !p.busy", "confirmed := p.repeated"}},
		checker: checker{"./internal/audit", "TestRowsThatAreNotVisibleYetAreNotTakenForDeleted"},
		says:    "a false alarm",
	},
	{
		name:    "search-in-unknown-period",
		repeats: "a repair trusts a correction that may have unsent rows",
		edits:   []edit{{audit + "check.go", "p.has(unknown|inexact|retired)", "p.has(inexact|retired)"}},
		checker: bySearches,
		says:    "an unsent row is cleared",
	},
	{
		name:    "search-by-count",
		repeats: "the doubted rows are taken for the unsent ones because they are as many",
		edits:   []edit{{audit + "search.go", "s.doubted == s.difference", "s.doubted.rows == s.difference.rows"}},
		checker: bySearches,
		says:    "an unsent row is cleared",
	},
	{
		name:    "search-in-other-snapshot",
		repeats: "a repair clears rows that the comparison has not seen",
		edits:   []edit{{audit + "search.go", "s.all.minus(s.difference) != s.expected", "false"}},
		checker: bySearches,
		says:    "an unsent row is cleared",
	},
	{
		name:    "altered-column-excuses",
		repeats: "a new type of the id excuses a table with more rows than were sent: ours",
		edits:   []edit{{audit + "overview.go", "c.excess > 0 || ", ""}},
		checker: checker{"./internal/audit", "TestAnAlteredColumnHidesNoSurplus"},
		says:    "a surplus is hidden",
	},
}
