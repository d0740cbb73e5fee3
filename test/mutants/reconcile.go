package main

// ofReconcile are bugs of `walferry reconcile`.
var ofReconcile = []mutant{
	{
		name:    "expired-is-missing",
		repeats: "a row whose record has expired is called missing, and published again: ours",
		edits:   []edit{{"internal/commands/reconcile/compare.go", "certain := t.mustHold(s.row.partition, xid)", "certain := t.mustHold(s.row.partition, xid) || true"}},
		checker: checker{"./internal/commands/reconcile", "TestAHealthyPastHasNoDefectsButRepetitions"},
		says:    "not there: missing",
	},
	{
		name:    "fewer-partitions",
		repeats: "a record that lies where its key belonged when there were fewer partitions is looked for where it belongs now: ours",
		edits:   []edit{{"internal/commands/reconcile/expiry.go", "case xid >= t.after && partition != anyPartition:", "case true:"}},
		checker: checker{"./internal/commands/reconcile", "TestAHealthyPastHasNoDefectsButRepetitions"},
		says:    "not there: missing",
	},
	{
		name:    "updated-is-new",
		repeats: "an old row that was updated is taken for one that was just written, and published again: ours",
		edits:   []edit{{"internal/commands/reconcile/compare.go", "if source.undated {", "if false {"}},
		checker: checker{"./internal/commands/reconcile", "TestComparison"},
		says:    "missing 2 at",
	},
	{
		name:    "repetitions-out-of-order",
		repeats: "a repeated stretch of the stream is taken for events out of order: ours",
		edits: []edit{
			{"internal/commands/reconcile/pair.go", "redelivered := e.partitions > 0 && e.fromBridge.row.partition == k.partition", "redelivered := false"},
			{"internal/commands/reconcile/pair.go", "\te.partitions++\n", "\te.partitions = 1\n"},
		},
		checker: checker{"./internal/commands/reconcile", "TestAHealthyPastHasNoDefectsButRepetitions"},
		says:    "not there: out_of_order",
	},
	{
		name:    "lengths-only",
		repeats: "records are compared by their lengths: ours",
		edits:   []edit{{"internal/commands/reconcile/content.go", "\treturn maphash.Bytes(seed, b)\n", "\treturn uint64(len(b))\n"}},
		checker: checker{"./internal/commands/reconcile", "TestHashes"},
		says:    " is ",
	},
	{
		name:    "run-cut-off",
		repeats: "a file of sorted records that is too short is taken for its end: ours",
		edits:   []edit{{"internal/lib/spill/file.go", "err = io.ErrUnexpectedEOF", "err = io.EOF"}},
		checker: checker{"./internal/lib/spill", "TestErrors"},
		says:    "of a file that was cut Next returns",
	},
}
