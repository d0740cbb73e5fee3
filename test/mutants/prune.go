package main

const (
	prune    = "internal/commands/prune/"
	delivery = "internal/delivery/"
)

var (
	bySlotsModel    = checker{"./internal/commands/prune", "TestOnlyDeliveredRowsOfASlotAreDeleted"}
	byPollingsModel = checker{"./internal/commands/prune", "TestOnlyDeliveredRowsOfPollingAreDeleted"}
)

// ofPrune are the bugs to plant in `walferry prune`, and in the proof that it deletes by.
var ofPrune = []mutant{
	{
		name:    "prune-unknown-rows",
		repeats: "a row is deleted because it is old, and nothing says that it is not delivered",
		edits:   []edit{{delivery + "rule.go", "case !f.State.Resolved() && !f.provenByTotals():", "case false:"}},
		checker: bySlotsModel,
		says:    "is deleted, and is not delivered",
	},
	{
		name:    "prune-ignores-letters",
		repeats: "the row of an open dead letter is deleted",
		edits:   []edit{{prune + "judge.go", "t.judge.Open > 0", "false"}},
		checker: byPollingsModel,
		says:    "is deleted, and is not delivered",
	},
	{
		name:    "prune-drops-by-age",
		repeats: "a partition is dropped with rows that must stay",
		edits:   []edit{{prune + "partition.go", "removable = removable && decision == delivery.Done", "removable = decision == delivery.Done"}},
		checker: bySlotsModel,
		says:    "is deleted, and",
	},
	{
		name:    "prune-drops-unread",
		repeats: "a partition is dropped without a look at its rows, although one is an open dead letter",
		edits:   []edit{{prune + "prune.go", "noneWithheld := p.judge.Open == 0 && ", "noneWithheld := "}},
		checker: bySlotsModel,
		says:    "is deleted, and",
	},
	{
		name:    "prune-dry-run-deletes",
		repeats: "--dry-run deletes rows",
		edits:   []edit{{prune + "delete.go", "if t.dryRun {\n\t\t\tdeleted.Rows", "if false {\n\t\t\tdeleted.Rows"}},
		checker: byPollingsModel,
		says:    "is deleted by a dry run",
	},
	{
		name:    "prune-deletes-evidence",
		repeats: "on a compacted topic, the rows are deleted which show that an unsettled event is superseded",
		edits:   []edit{{delivery + "rule.go", "case f.ForCompaction:", "case false:"}},
		checker: byPollingsModel,
		says:    "another row of its key is not settled",
	},
	{
		name:    "prune-other-status",
		repeats: "a polled row is deleted whose status is neither pending nor sent",
		edits:   []edit{{delivery + "facts.go", "table.ClassHeld, table.ClassOther:", "table.ClassHeld:"}},
		checker: byPollingsModel,
		says:    "is deleted, and is not delivered",
	},
	{
		name:    "proof-ignores-updates",
		repeats: "an UPDATE gives a row that was never sent the ID of a streamed transaction",
		edits:   []edit{{delivery + "parts.go", "renumbered := p.Updated || ", "renumbered := "}},
		checker: bySlotsModel,
		says:    "is deleted, and is not delivered",
	},
	{
		name:    "proof-trusts-late-counts",
		repeats: "prune does not wait until Postgres has counted an update",
		edits:   []edit{{delivery + "updates.go", "\twait.For(ctx, reportDelay)\n\terr =", "\terr ="}},
		checker: bySlotsModel,
		says:    "is deleted, and is not delivered",
	},
	{
		name:    "proof-ignores-expiry",
		repeats: "the row of a dead letter looks delivered once the letter has expired",
		edits:   []edit{{delivery + "evidence.go", "= expired != e.streak.Expired", "= expired < 0"}},
		checker: checker{"./internal/delivery", "TestAnAcknowledgementCountsOnlyWhileItsTopicExists"},
		says:    "a dead letter has expired",
	},
	{
		name:    "proof-by-topic-name",
		repeats: "a topic that was created again counts as the one that has acknowledged the events",
		edits:   []edit{{delivery + "topics.go", "exists := id == t.ID", `exists := id != broker.Deleted && id != ""`}},
		checker: checker{"./internal/delivery", "TestAnAcknowledgementCountsOnlyWhileItsTopicExists"},
		says:    "created again",
	},
	{
		name:    "proof-settles-what-is-owed",
		repeats: "a settlement covers the rows that it lists as not accounted for",
		edits:   []edit{{delivery + "streak.go", "t.XIDs.setAll(owed, false)", "t.XIDs.setAll(owed, true)"}},
		checker: checker{"./internal/delivery", "TestASettlementNeverCoversWhatItOwes"},
		says:    "is owed: true",
	},
	{
		name:    "proof-omits-too-much",
		repeats: "the ranges of left-out rows are joined across transactions that the slot sends",
		edits:   []edit{{delivery + "leftout.go", "case row.XID >= l.ended:", "case false:"}},
		checker: checker{"./internal/delivery", "TestLeftOutRowsAreRecognized"},
		says:    "was left out: false",
	},
}
