//go:build faults

package faults

import "testing"

// matrix returns the rows that this suite runs, in their groups and their order. A group should take at most about 10
// minutes with one delivery on idle cores. A new group needs its part in test/parts/parts.yaml, which a test checks.
func matrix() []matrixGroup {
	return []matrixGroup{
		{name: "bridge", rows: []matrixRow{
			{1, "bridge/kill", "kill -9 of the bridge, 50 times under load", "C1-C4 C7 C8 C10", killBridge},
			{2, "bridge/terminate", "SIGTERM under load, 10 times", "C1-C4 C7 C10", terminateBridge},
			{3, "bridge/freeze", "SIGSTOP of the bridge, a standby takes over, SIGCONT, 10 times", "C1-C4 C7 C10 log timer", freezeLeader},
			{4, "bridge/two", "two bridges started together, kill -9 of the one that runs, 10 times", "C1-C4 C7 C10 log timer", twoBridges},
			{74, "bridge/upgrade", "rolling upgrades from each release, and back, under load", "C1-C4 C7 C10", upgrade},
		}},
		{name: "postgres", rows: []matrixRow{
			{5, "postgres/restart", "fast restarts of Postgres 14 to 19 under load, 3 of each", "C1-C4 C7 C8 C10 timer", restartPostgres},
			{7, "postgres/stop-without-kafka", "fast stop of Postgres 14 to 19 while Kafka is down", "timer C1-C4 C7 C10", stopPostgresWithoutKafka},
			{8, "postgres/walsender-terminated", "pg_terminate_backend of 60 walsenders, at most one in a second", "C1-C4 C7 C9 C10", terminateWalsender},
			{51, "postgres/short-sessions", "20 sessions that Postgres ends early: the pauses between them stay short", "C1-C4 timer", together(map[string]func(*testing.T){"sessions": TestWalsenderIsTerminatedAgainAndAgain})},
			{68, "postgres/walsender-hangs", "a walsender hangs permanently while it decodes", "C1 state", hangWalsender},
		}},
		{name: "crashes", rows: []matrixRow{
			{6, "postgres/crash", "crash loop of Postgres 14, 16 and 18, 10 of each", "C1-C4 C7 C8 C10", crashPostgres},
			{48, "kafka/hanging-transactions", "the only broker killed in the middle of commits, the session replaced meanwhile, 12 times", "C1-C4 C7 C10", loseMarkers},
			{76, "catch-up/postgres-killed", "kill -9 of Postgres in the middle of a catch-up, twice", "C1-C4 C7 C10 slots", killPostgresInCatchUp},
			{77, "catch-up/kafka-killed", "kill -9 of the only broker in the middle of a catch-up, twice", "C1-C4 C7 C10 slots", killKafkaInCatchUp},
		}},
		{name: "failover", rows: []matrixRow{
			{9, "postgres/failover", "primary killed, standby with the slot promoted, Postgres 17 and 18", "C1-C4 C7 C10", failOver},
			{10, "postgres/standby-down", "the standby that the walsender waits for is down", "C1-C4 C7 C10 state log", loseStandby},
			{11, "postgres/failover-loses-wal", "a standby that lacks WAL is promoted, Postgres 17 and 18", "C1-C4 C7 C10 log", loseWAL},
			{12, "postgres/failover-without-slot", "promotion of a standby without the slot, recover, Postgres 14-16 and 18", "exit code, no confirmation, C1", promoteWithoutSlot},
			{46, "postgres/switchover", "planned switchover under load, Postgres 18", "C1-C4 C7 C10", switchOver},
			{47, "postgres/old-primary-returns", "the old primary comes back and takes writes, Postgres 18", "state, no confirmation", returnOfThePrimary},
		}},
		{name: "random-failovers", rows: []matrixRow{
			{85, "postgres/random-failovers", "random failovers of three servers, with old primaries and --recover", "C1 C4 C9 audit alert", randomFailovers},
		}},
		{name: "slots", rows: []matrixRow{
			{13, "slot/recreated", "slot dropped and created again, or advanced, Postgres 14 to 19", "exit code, no confirmation", recreateSlot},
			{14, "slot/lost", "slot lost by max_slot_wal_keep_size, in use and not", "exit code, state, log", elsewhere("resend/recovery", "TestSlotIsLost")},
			{15, "slot/idle-timeout", "idle_replication_slot_timeout of Postgres 18", "state", idleTimeout},
			{16, "publication/recreated", "publication dropped and created again, Postgres 14 to 19", "exit code, no confirmation", changePublication},
			{17, "publication/table-dropped", "ALTER PUBLICATION DROP TABLE, Postgres 14 to 19", "exit code, timer", dropTable},
			{60, "publication/many-tables", "2,000 outbox tables: init, start, one is taken out of the publication, Postgres 14 and 18", "timer exit code", manyTables},
			{62, "publication/tables-added", "tables are added to the publication under load, Postgres 14 and 18", "C1", addTables},
		}},
		{name: "network", rows: []matrixRow{
			{18, "network/postgres", "network before Postgres: latency, 50 kB/s, slices, resets, black hole", "C1-C4 C7 C9 C10", networkBeforePostgres},
			{19, "network/kafka", "network before Kafka: the same, and cut after Produce and EndTxn", "C1-C4 C7 C10", networkBeforeKafka},
		}},
		{name: "kafka-leaders", rows: []matrixRow{
			{20, "kafka/leaders", "kill -9 of partition leaders, rolling restart of 3 brokers", "C1-C4 C7 C9 C10", loseLeaders},
			{23, "kafka/coordinator", "transaction coordinator kill -9, 3 times; SIGSTOP beyond the transaction's timeout", "C1-C4 C7 C9 C10", loseCoordinator},
			{84, "kafka/first-silent", "SIGSTOP of the first of 3 brokers, in the metadata and out of it: a start, a takeover and status", "timer C1-C4 C7 C10", silenceFirstBroker},
		}},
		{name: "kafka-outages", rows: []matrixRow{
			{21, "kafka/majority-down", "2 of 3 brokers down for 60 s", "C1-C4 C7 C9 C10 RSS", loseMajority},
			{22, "kafka/all-down", "all brokers down for 2 minutes", "C1-C4 C7 C9 C10 RSS", loseKafka},
			{71, "kafka/disk-lost", "three brokers with Kafka's defaults: one loses its disk, with a topic of one replica on it", "C1 log", loseDisk},
			{75, "kafka/only-replica-down", "the broker with a partition's only replica is down while the bridge runs, and while it starts", "C1 log state", loseOnlyReplica},
		}},
		{name: "kafka-errors", rows: []matrixRow{
			{24, "kafka/topic-recreated", "topic deleted, and deleted and created again, under load", "C1 C4 state", recreateTopic},
			{25, "kafka/topic-missing", "topic missing at the start", "exit code, state", missingTopic},
			{26, "kafka/record-refused", "an event in the middle that only the brokers refuse: halt", "C1-C4 C7 C8 C10 exit code", messageTooLarge},
			{27, "kafka/acl", "ACL of topics, of the transactional ID taken away and given back", "C1-C4 C7 C8 C10", loseACL},
			{28, "kafka/checkpoint-lost", "checkpoint topic deleted, checkpoint corrupted", "exit code, no confirmation", loseCheckpoint},
			{29, "kafka/error-codes", "every error code of Kafka on Produce, before and after the write", "C1-C4 C7 C10", everyErrorOfKafka},
			{72, "kafka/topics-refused", "brokers that refuse topics: a policy, and Kafka's defaults with one broker", "exit code, hint", refuseTopics},
			{73, "kafka/password", "Kafka's password changes while the bridge runs, its file later", "C1-C4 C7 C10 log", changePassword},
		}},
		{name: "content", rows: []matrixRow{
			{31, "content/rollbacks", "10 k aborted savepoints, large rollbacks, two phases", "C1 C2 C7", rollbacks},
			{32, "content/group-commits", "adjacent commits, group commits, kill -9 after acknowledgements", "C1-C4 C7 C10", groupCommits},
			{33, "content/compressed", "200 kB that compress, small transactions after them, kill -9", "C1 C4 C7", compressedPayloads},
			{34, "content/ddl", "DDL while it runs and in transactions", "C1 C7", func(f *faultRun) {
				f.also("sources/tables", "TestDDLInATransaction", "TestMappedColumnsGoAway", "TestAMappedColumnGoesAwayInATransaction",
					"TestPartitionsComeAndGoWhileRunning", "TestATableWithRowsBecomesAPartition", "TestPartitionsThatAreGoneBeforeTheirRowsAreRead")
				f.also("resend/poison", "TestTableIsRenamed", "TestTableIsRenamedWhileRunning")
				f.also("sources/stream", "TestOnlyInsertsAreEvents")
			}},
			{37, "content/messages", "logical messages of every kind, restarts in between", "C1-C3 C7", messages},
			{38, "content/values", "values of every kind", "C7", values},
			{39, "content/poison", "keys and topics of every kind", "state, C1", elsewhere("resend/poison", "TestPoison")},
			{64, "content/unsendable", "rows that Postgres cannot send: of another table, and of 600 MB", "set, order", unsendable},
		}},
		{name: "memory", rows: []matrixRow{
			{30, "content/large-transactions", "1 GB in one transaction, 100 k transactions, COPY of 500 k; kill -9", "C1-C4 RSS", largeTransactions},
			{50, "bridge/twenty-databases", "twenty databases in one process, idle and draining; six kinds of trouble beside one that is well", "RSS state", together(map[string]func(*testing.T){
				"twenty": TestTwentyDatabasesInOneProcess, "trouble": TestTroubleStaysWithItsDatabase,
			})},
			{66, "content/huge-values", "values of 500 MB that are no events, and events as large, Postgres 14 and 18", "C1 C2 C4 C7 RSS exit code", hugeValues},
		}},
		{name: "lag", rows: []matrixRow{
			{35, "content/idle-outbox", "idle outbox, 2 GiB of WAL elsewhere", "slot lag, timer", idleOutbox},
			{36, "content/open-transaction", "a transaction open for 2 minutes", "metrics C1-C4 C7 C9 C10", openTransaction},
			{42, "bridge/cold-start", "cold start 2 GiB behind", "C1 C4 C9", coldStart},
			{67, "postgres/table-rewrite", "REFRESH and ALTER TABLE that take the walsender longer than its timeout, Postgres 14 and 15", "C1 state", skipRewrites},
		}},
		{name: "commands", rows: []matrixRow{
			{43, "commands/replay", "20 replays from saved positions while the bridge runs under load, some killed and resumed, Postgres 14 and 18", "set, order, slots", replayWhileItRuns},
			{49, "commands/recover", "slot lost 20 times under load, recover, Postgres 14 and 18", "C1-C4 C7", loseSlots},
			{52, "commands/reconcile", "reconcile beside load finds nothing in a healthy pair", "exit code", elsewhere("resend/reconcile", "TestReconcileOfAHealthyPairUnderLoad")},
			{61, "commands/locked-table", "an outbox table is locked, and read by replay --from-table and init", "exit code", lockedTable},
		}},
		{name: "neighbours", rows: []matrixRow{
			{80, "neighbours/pgbouncer", "PgBouncer as dsn, state.dsn and --admin-dsn, in each of its modes; Postgres restarts behind it", "exit code, nothing stays", throughPgBouncer},
			{83, "neighbours/pg-upgrade", "pg_upgrade from Postgres 15 and 17 to 18, with retain", "C1 C2 C4", upgradePostgres},
		}},
	}
}
