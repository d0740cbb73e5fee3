package main

var (
	byMovedRows    = checker{"./internal/audit", "TestAMoveNeverCountsAnUnsentRow"}
	byMovedPeriods = checker{"./internal/audit", "TestWhatAMoveMakesOfAPeriod"}
	byMovedAlarms  = checker{"./internal/audit", "TestAMoveKeepsOnlyTheAlarmsThatItCannotEnd"}
	byMovedDoubts  = checker{"./internal/delivery", "TestTheDoubtsOutlastAMove"}
)

const (
	moveJudge  = audit + "move_judge.go"
	moveDoubts = "internal/delivery/moved.go"
)

// ofMoves are the bugs to plant in the comparison of a new server with the totals of the former one.
var ofMoves = []mutant{
	{
		name:    "move-trusts-the-count",
		repeats: "a period with the right number of rows counts as delivered, although one has replaced another",
		edits:   []edit{{moveJudge, "p.agrees() && correctionHolds:", "p.difference().rows == 0 && correctionHolds:"}},
		checker: byMovedRows,
		says:    "an unsent row is counted",
	},
	{
		name:    "move-trusts-unknown",
		repeats: "a difference that the audit has accepted as unknown proves its rows",
		edits:   []edit{{moveJudge, "!p.has(unknown) && !idsMayBeReused", "!idsMayBeReused"}},
		checker: byMovedRows,
		says:    "an unsent row is counted",
	},
	{
		name:    "move-trusts-returned-rows",
		repeats: "a surplus counts as pruned rows that have returned, and hides an unsent one",
		edits:   []edit{{moveJudge, "p.found == p.counted", "p.found.rows <= p.counted.rows"}},
		checker: byMovedRows,
		says:    "an unsent row is counted",
	},
	{
		name:    "move-clears-the-identified-row",
		repeats: "the one row that the totals lack is taken for delivered with the rest of its period",
		edits:   []edit{{moveJudge, "p.search.state(r, false) == Verified", "p.search.state(r, false) != Unknown"}},
		checker: byMovedRows,
		says:    "an unsent row is counted",
	},
	{
		name:    "move-overrules-a-loss",
		repeats: "the totals prove rows whose events were lost after their acknowledgement",
		edits:   []edit{{moveJudge, `case doubts.Lost != "":`, "case false:"}},
		checker: byMovedPeriods,
		says:    "lost: got the agreement",
	},
	{
		name:    "move-trusts-reused-ids",
		repeats: "a new event in an attached partition passes for an update of a counted row",
		edits:   []edit{{moveJudge, "p.has(changed) && doubts.Attached", "false"}},
		checker: byMovedPeriods,
		says:    "attached partition: got the agreement",
	},
	{
		name:    "move-ends-each-alarm",
		repeats: "the alarm of an unsent row ends although that row is gone",
		edits:   []edit{{audit + "move.go", " && !t.period(alarm.From).unsentGone()", ""}},
		checker: byMovedAlarms,
		says:    "public.compared: got the corrections",
	},
	{
		name:    "move-forgets-owed-rows",
		repeats: "rows that reconcile has found missing are forgotten with the streak",
		edits:   []edit{{moveDoubts, "t.owes() || ", ""}},
		checker: byMovedDoubts,
		says:    "owed in the streak: got the doubts",
	},
	{
		name:    "move-forgets-losses",
		repeats: "a topic or a dead letter that has disappeared casts no doubt",
		edits:   []edit{{moveDoubts, "case e.lossDetected, e.loss.concerns(table):", "case false:"}},
		checker: byMovedDoubts,
		says:    "a lost topic: got the doubts",
	},
	{
		name:    "move-to-other-consumers",
		repeats: "the totals of a dump prove rows to a destination that never got them",
		edits:   []edit{{moveDoubts, "case hasOtherDestination(db, values):", "case false:"}},
		checker: byMovedDoubts,
		says:    "another destination: got the doubts",
	},
	{
		name:    "move-compares-transaction-ids",
		repeats: "a discarded letter looks for its row by a transaction ID of the former server",
		edits:   []edit{{"internal/delivery/evidence_letters.go", "if e.isOfFormerServer(l) {", "if false {"}},
		checker: checker{"./internal/delivery", "TestADiscardedLetterOfAFormerServerNeedsNoTransactionID"},
		says:    "a letter of cluster 6",
	},
	{
		name:    "move-parks-by-transaction-id",
		repeats: "a row with a lower transaction ID passes an open letter of the former server",
		edits:   []edit{{"internal/delivery/evidence_letters.go", "if !e.isOfFormerServer(l) {", "if true {"}},
		checker: checker{"./internal/delivery", "TestAnOpenLetterOfAFormerServerParksAllEventsOfItsKey"},
		says:    "a letter of cluster 6",
	},
}
