package main

// ofDelivery are the bugs to plant in what proves that a polled row is delivered, and in the window of JetStream and RabbitMQ.
var ofDelivery = []mutant{
	{
		name:    "doubt-ignored",
		repeats: "marked rows count as delivered after the broker has lost events",
		edits:   []edit{{"internal/delivery/polled.go", "(p.Rows.Doubted || settled.owesOthers(s.Tables))", "settled.owesOthers(s.Tables)"}},
		checker: checker{"./internal/delivery", "TestWhatTheClassOfARowProves"},
		says:    "the broker has lost events",
	},
	{
		name:    "foreign-progress-as-proof",
		repeats: "the progress of a restored database proves that rows are delivered",
		edits:   []edit{{"internal/delivery/polled.go", "case p.Rows.Problem != nil:", "case false:"}},
		checker: checker{"./internal/delivery", "TestWhatTheClassOfARowProves"},
		says:    "the progress is not",
	},
	{
		name:    "skipped-as-delivered",
		repeats: "a row that `init --no-backfill` has passed counts as delivered",
		edits:   []edit{{"internal/delivery/polled.go", "class == table.ClassSkipped && xid < t.Checked", "class == table.ClassSkipped"}},
		checker: checker{"./internal/delivery", "TestWhatTheClassOfARowProves"},
		says:    "newer than the settlement",
	},
	{
		name:    "key-overtakes",
		repeats: "a key has two unanswered messages, and the broker refuses the first",
		edits:   []edit{{"sink/window/window.go", "if m.Key != nil && !m.Unordered {\n\t\tbefore,", "if false {\n\t\tbefore,"}},
		checker: checker{"./sink/window", "TestRandomAnswersKeepTheOrderOfEachKey"},
		says:    "is stored after",
	},
	{
		name:    "window-without-limit",
		repeats: "messages are sent however many are unanswered",
		edits:   []edit{{"sink/window/window.go", "s.sent >= s.limits.Sent || ", ""}},
		checker: checker{"./sink/window", "TestRandomAnswersKeepTheOrderOfEachKey"},
		says:    "messages are unanswered",
	},
	{
		name:    "cleared-despite-loss",
		repeats: "a repair goes by the totals although the broker may have lost events",
		edits:   []edit{{"internal/delivery/rule.go", "wasCounted && !f.MayBeLost", "wasCounted"}},
		checker: checker{"./internal/delivery", "TestARepairFollowsTheRule"},
		says:    "Its period has unsent rows",
	},
}
