package main

const poll = "internal/poll/"

// ofPolling are the bugs to plant in the source that polls.
var ofPolling = []mutant{
	{
		name:    "replay-other-status",
		repeats: "after a switch to the WAL, a replay publishes a row whose status was neither pending nor sent",
		edits:   []edit{{delivery + "leftout.go", "if l == nil || !l.Polled {", "if l == nil || l.Polled {"}},
		checker: checker{"./internal/delivery", "TestRowsOfAnotherStatusAreKnownAfterASwitch"},
		says:    "has another status: false, want true",
	},
	{
		name:    "poll-misses-late-commit",
		repeats: "a window leaves out the transactions that were running at the last snapshot, as `id > last` does",
		edits:   []edit{{poll + "xid.go", "pg_snapshot_xmax(%[3]s) or %[4]s)", "pg_snapshot_xmax(%[3]s) or false and %[4]s)"}},
		checker: checker{"./test/sim", "TestPolling"},
		says:    "is not delivered, and the progress is",
	},
	{
		name:    "poll-sorts-by-xid",
		repeats: "a window is published in the order of transaction IDs, which is not that of a key's events",
		edits:   []edit{{poll + "cursor.go", `order by %s + 0::bigint", c.from(), where, order)`, `order by t.xid", c.from(), where)`}},
		checker: checker{"./test/sim", "TestPolling"},
		says:    "order:",
	},
	{
		name:    "poll-marks-before-ack",
		repeats: "a row is marked, or covered by the stored snapshot, when it is read",
		edits:   []edit{{poll + "queue.go", " && b.acked[b.passed].Load()", ""}},
		checker: checker{"./test/sim", "TestPolling"},
		says:    "is not delivered, and the progress is",
	},
	{
		name:    "poll-closes-window-early",
		repeats: "a window counts as delivered with the first row of its last batch",
		edits:   []edit{{poll + "batch.go", "case b.passed == len(b.rows) && b.closes:", "case b.closes:"}},
		checker: checker{"./internal/poll", "TestOnlyRowsBeforeTheFirstUnacknowledgedOneArePassed"},
		says:    "is covered: true",
	},
	{
		name:    "poll-resumes-too-late",
		repeats: "a session that continues a window skips its next row",
		edits:   []edit{{poll + "reader.go", "order, p.After)", "order, p.After+1)"}},
		checker: checker{"./test/sim", "TestPolling"},
		says:    "is not delivered, and the progress is",
	},
	{
		name:    "poll-reads-rows-in-flight",
		repeats: "a query finds the rows again that are published and not marked yet",
		edits:   []edit{{poll + "reader.go", "len(flying) > 0 {", "len(flying) < 0 {"}},
		checker: checker{"./test/sim", "TestPolling"},
		says:    "duplicates:",
	},
	{
		name:    "poll-unflushed-row",
		repeats: "a row is published whose asynchronous commit a crash can take back",
		edits:   []edit{{poll + "reader.go", "if !flushed { //", "if !flushed && false { //"}},
		checker: checker{"./test/sim", "TestPolling"},
		says:    "a crash could take it back",
	},
	{
		name:    "poll-hidden-crash",
		repeats: "a session continues after a crash that a pooler has hidden, although transaction IDs are used again",
		edits:   []edit{{poll + "lease.go", `return fmt.Sprintf("exists (select`, `return fmt.Sprintf("(true or exists (select`}, {poll + "lease.go", `start_time())",`, `start_time()))",`}},
		checker: checker{"./test/sim", "TestPolling"},
		says:    "is not delivered, and the progress is",
	},
	{
		name:    "poll-stop-stores-nothing",
		repeats: "an orderly stop does not store the last progress",
		edits:   []edit{{poll + "keeper.go", "_, err := k.step(ctx, true)", "var err error"}},
		checker: checker{"./test/sim", "TestPolling"},
		says:    "stopped in order, and the progress does not cover",
	},
	{
		name:    "poll-forgets-locked-row",
		repeats: "a row that a mark has skipped counts as marked",
		edits:   []edit{{poll + "keeper.go", "k.queue.marked(table, left)", "k.queue.marked(table, nil)"}},
		checker: checker{"./internal/poll", "TestALockedRowIsMarkedLater"},
		says:    "in flight",
	},
	{
		name:    "poll-restore-unnoticed",
		repeats: "a restored database is polled as if nothing had happened",
		edits:   []edit{{poll + "database.go", "case w.Writes > r.Writes:", "case false:"}},
		checker: checker{"./internal/poll", "TestWhichProgressBelongsToTheDatabase"},
		says:    "the witness is newer",
	},
	{
		name:    "poll-change-loses-rows",
		repeats: "another outbox.progress makes pending rows count as sent",
		edits:   []edit{{poll + "rows.go", "found.CountsAsSent = countsAsSent", "found.CountsAsSent = countsAsSent && false"}},
		checker: checker{"./internal/poll", "TestAnotherWayOfProgressMustFitTheRows"},
		says:    "pending rows look sent",
	},
	{
		name:    "poll-detached-covered",
		repeats: "a snapshot counts for a partition that was detached while its window was read",
		edits:   []edit{{poll + "record.go", "detached[oid] = p.Done", "detached[oid] = p.Next"}},
		checker: checker{"./internal/poll", "TestEachPartitionKeepsTheLastSnapshotThatHasReadIt"},
		says:    "has the snapshot",
	},
}
