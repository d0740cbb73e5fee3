package main

// ofTransactions are the bugs to plant in delivery exactly once, takeovers and failover.
var ofTransactions = []mutant{
	{
		name:    "commit-without-settling",
		repeats: "a transaction is committed although the brokers refused one of its events: Kafka's own clients leave that to the caller",
		edits: []edit{
			{"sink/kafka/transaction.go", "if err := k.Flush(ctx); err != nil {\n\t\treturn err\n\t}", "_ = k.Flush(ctx)"},
			{"sink/kafka/transaction.go", "published != acknowledged", "published < acknowledged"},
		},
		checker: checker{"./internal/bridge", "TestExactlyOnceHaltsBeforePoison"},
		says:    "are committed, want",
	},
	{
		name:    "former-producer",
		repeats: "kgo becomes another producer in the middle of a transaction, and what the first one has published is lost under a checkpoint",
		edits: []edit{{
			"sink/kafka/checkpointtopic/store.go",
			"err == nil && (id != s.producerID || epoch != s.epoch) {",
			"err == nil && id < 0 {",
		}},
		checker: checker{"./sink/kafka/checkpointtopic", "TestANewEpochCommitsNoCheckpoint"},
		says:    "got <nil>, want TRANSACTION_ABORTABLE",
	},
	{
		name:    "ahead-of-what-was-published",
		repeats: "a checkpoint covers an event that is not in its transaction",
		edits: []edit{{
			"replication/inflight.go",
			"f.txn.Commit, index+1, f.txn",
			"f.txn.Commit, index+2, f.txn",
		}},
		checker: checker{"./replication", "TestInflightSubmittedIsWhatThereWillBe"},
		says:    "with one:",
	},
	{
		name:    "fenced-by-its-own-name",
		repeats: "the transactional ID has what tells one instance from another, a host's name for one, so that nobody fences who was frozen",
		edits: []edit{
			{"sink/kafka/kafkastate/store.go", "systemID + \"/\" + s.Key,", "systemID + \"/\" + s.Key + \"/\" + s.Instance,"},
			{"sink/kafka/kafkastate/store.go", "Topic, Key ", "Instance, Topic, Key "},
			{"internal/wiring/opening.go", "Broker: o.kafka(),", "Instance: string(s.Database.DSN), Broker: o.kafka(),"},
		},
		checker: checker{"./test/sim", "TestZombies"},
		says:    "duplicates:",
	},
	{
		name:    "read-before-fencing",
		repeats: "the checkpoint is read before whoever had it is fenced, and may write another one meanwhile",
		edits: []edit{
			{
				"sink/kafka/checkpointtopic/store.go",
				"if err := limited(ctx, s.stop, s.fence);",
				"values, err := Read(ctx, s.cfg)\n\tif err != nil {\n\t\treturn err\n\t}\n\tif err := limited(ctx, s.stop, s.fence);",
			},
			{
				"sink/kafka/checkpointtopic/store.go",
				"s.values, err = s.cfg.readThrough(ctx, s.last)",
				"s.values = values",
			},
		},
		checker: checker{"./sink/kafka/checkpointtopic", "TestOpenReadsWhatWasWrittenUpToTheFence"},
		says:    "starts from the checkpoint",
	},
	{
		name:    "marker-of-one-transaction",
		repeats: "a marker is taken for that of the writer's own transaction alone, and one that the brokers have left open before it is not read",
		edits: []edit{{
			"sink/kafka/compacted/contents.go",
			"for _, r := range records {\n\t\tc.commit(",
			"for _, r := range records[max(len(records)-1, 0):] {\n\t\tc.commit(",
		}},
		checker: checker{"./sink/kafka/compacted", "TestAMarkerEndsWhatHungBeforeIt"},
		says:    "the checkpoint is",
	},
	{
		name:    "gap-of-the-past",
		repeats: "what was found before an instance was frozen is compared with its successor's checkpoint, and looks like a gap",
		edits: []edit{{
			"internal/wal/session_resume.go",
			"return s.checkNotStale(ctx, conn, c)",
			"return nil",
		}},
		checker: checker{"./internal/bridge", "TestAFrozenInstanceSeesNoGap"},
		says:    "restored from an older copy",
	},
	{
		name:    "published-into-a-commit",
		repeats: "what is published while a transaction is committed goes to the client, which has none for it",
		edits:   []edit{{"sink/kafka/transaction.go", "return t.cut\n}", "return false\n}"}},
		checker: checker{"./internal/bridge", "TestExactlyOnceReadsOnWhileItCommits"},
		says:    "events are",
	},
	{
		name:    "old-socket",
		repeats: "an instance that was frozen publishes what it finds in its socket, after its successor: bridges that trust a connection",
		edits:   []edit{{"replication/stream.go", "return timeout > 0 && at", "return timeout < 0 && at"}},
		checker: checker{"./replication", "TestWhatComesBehindAPauseIsNotOurs"},
		says:    "stood still",
	},
	{
		name:    "behind-anybody's-transaction",
		repeats: "a reader of what is committed waits behind the open transaction of somebody who is gone",
		edits:   []edit{{"sink/kafka/compacted/leader.go", "request.MinBytes = 1", "request.MinBytes = 1\n\trequest.IsolationLevel = 1"}},
		checker: checker{"./sink/kafka/checkpointtopic", "TestWhatIsNotSettledHoldsNobodyUp"},
		says:    "context deadline exceeded", // of the reader, or of the writer that it waits for: both have 30 s
	},
	{
		name:    "own-error-unheard",
		repeats: "a walsender that fails as soon as it decodes is taken for one whose slot somebody took, and tried again for ever: ours",
		edits:   []edit{{"replication/stream.go", "case slot.ActivePID != \"\" && !s.holds(slot):", "case !s.holds(slot):"}},
		checker: checker{"./internal/bridge", "TestAWalsenderThatFailsAtOnceIsHeard"},
		says:    "still waiting, want it to end",
	},
}
