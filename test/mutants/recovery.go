package main

// ofRecovery are the bugs to plant in what recovers a lost slot.
var ofRecovery = []mutant{
	{
		name:    "open-when-lost",
		repeats: "what a snapshot does not see is taken for all that a lost slot had not sent, but for transactions that were open: ours",
		edits:   []edit{{"internal/commands/recovery/bound.go", "xmin, _, ok := table.SnapshotLimits(snapshot)", "_, xmin, ok := table.SnapshotLimits(snapshot)"}},
		checker: checker{"./internal/commands/recovery", "TestBound"},
		says:    "want 495",
	},
	{
		name:    "transaction-ids-twice",
		repeats: "a promotion gives transaction IDs a second time, and those of the old primary are compared with them: ours",
		edits:   []edit{{"internal/commands/recovery/bound.go", "if c.Pos > shared {", "if c.Pos > shared && shared == 0 {"}},
		checker: checker{"./internal/commands/recovery", "TestBound"},
		says:    "want 400",
	},
	{
		name:    "id-of-another-topic",
		repeats: "an id that another topic has is taken for published: ours",
		edits:   []edit{{"internal/delivery/identity.go", "[]byte(m.Topic), m.Key, m.ID(), ", "nil, m.Key, m.ID(), "}},
		checker: checker{"./internal/delivery", "TestIdentitiesDiffer"},
		says:    "is somebody else's",
	},
}
