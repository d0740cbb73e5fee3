package main

const audit = "internal/proof/audit/"

var byCrashesOfTotals = checker{"./internal/proof/audit", "TestEachAcknowledgedRowCountsOnceAcrossCrashes"}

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
		name:    "audit-corrects-busy-period",
		repeats: "rows that are sent but not visible yet are taken for deleted ones",
		edits:   []edit{{audit + "judge.go", "confirmed := l.steady && !l.busy", "confirmed := l.steady"}},
		checker: checker{"./internal/proof/audit", "TestRowsThatAreNotVisibleYetAreNotTakenForDeleted"},
		says:    "a false alarm",
	},
}
