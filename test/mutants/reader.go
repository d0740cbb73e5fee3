package main

const (
	readerPackage = "./sink/kafka/compacted"
	followerFile  = "sink/kafka/compacted/follower.go"
)

// ofReader are the ways in which the shared reader of the checkpoint topic could be stale.
var ofReader = []mutant{
	{
		name:    "reader-is-a-cache",
		repeats: "a read is answered from memory, with a checkpoint that is older than its slot",
		edits:   []edit{{followerFile, "for f.next < end {", "for f.next < end && !f.caughtUp {"}},
		checker: checker{readerPackage, "TestEachReadContinuesToTheEnd"},
		says:    "want a/s=",
	},
	{
		name:    "reader-of-a-standby",
		repeats: "a new leader takes what it has read as a standby, without reading through its own record",
		edits: []edit{
			{followerFile, "for f.next < end {", "for f.next < end && !f.caughtUp {"},
			{"sink/kafka/checkpointtopic/store.go", "\tif err == nil {\n\t\tview, err = cfg.readWhile(", "\tif err == nil {\n\t\treturn cfg.values(view), nil\n\t\tview, err = cfg.readWhile("},
		},
		checker: checker{"./test/sim", "TestZombies"},
		says:    "checkpoint",
	},
	{
		name:    "reader-of-a-former-topic",
		repeats: "the values of a deleted topic stay",
		edits:   []edit{{followerFile, "err == nil {\n\t\terr = f.leader.confirm(ctx)", "false {\n\t\terr = f.leader.confirm(ctx)"}},
		checker: checker{readerPackage, "TestAReplacedTopicIsReadAgain"},
		says:    "a/s/old=",
	},
	{
		name:    "reader-after-a-truncation",
		repeats: "a log that was truncated has grown again, and the lost values stay",
		edits:   []edit{{followerFile, "if !reconnected || f.last == nil {", "if true {"}},
		checker: checker{readerPackage, "TestATruncatedLogIsReadAgain"},
		says:    "a/s/old=",
	},
	{
		name:    "reader-after-a-suspension",
		repeats: "the monotonic clock stood still while a tombstone expired",
		edits:   []edit{{followerFile, "max(time.Since(m.monotonic), time.Since(m.wall))", "time.Since(m.monotonic)"}},
		checker: checker{readerPackage, "TestAnAbsenceCountsByBothClocks"},
		says:    "began again: false",
	},
	{
		name:    "reader-before-the-marker",
		repeats: "a commit that was answered has no marker yet, and its slot seems to be ahead of the checkpoint",
		edits:   []edit{{"sink/kafka/checkpointtopic/store.go", "expected := true", "expected := false"}},
		checker: checker{"./sink/kafka/checkpointtopic", "TestReadWaitsOnlyForTheMarkerOfACommit"},
		says:    `got the checkpoint "1"`,
	},
}
