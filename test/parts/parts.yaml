# Every test of this repository is in one of these parts. `make test-all PART=name` runs a part, and `PART=list` lists them.
#
# The level of a part says when it runs:
#
#   test        `make test`
#   ci          .ci/run, which must end within 20 minutes. A new test with servers enters only in place of another
#   regression  `make test-all`, and on GitHub for each push. A part is a group of test/integration, or a stated share of one
#   long        on GitHub, once a week
#
# `needs` are targets of the Makefile that install something. The `flags` of a part apply to each of its runs.
# A `verbose` part measures something, so it prints the output of its tests, and all of its runs are `alone`.
#
# A run is either `make` with its arguments, or `go test` with these keys. Each value but true is a list of words.
#
#   in      folders, each of which is a job in the queue. `name/*` is each folder in name. `name/...` is one job with
#           all folders of the module below name
#   except  folders that `in` leaves out
#   tags    build tags
#   tests   the exact names of tests or subtests
#   run     patterns for -run, in long parts only; a test must match one of them. Likewise `skip` and `bench`
#   flags   more flags of `go test` or of the tests
#   env     variables; $ROOT is the root of the repository, also in flags
#   race    true for the race detector
#   alone   true for tests that limit time or memory. Such runs come last, one at a time, in the order of this file
#
# A regression run without `tests` takes the rest of its folders: it leaves out the tests that other runs name.
# It keeps a test that is named only by a long part, by a subtest, or by a run with its own `flags`, `env` or `skip`.

- name: test
  level: test
  about: Unit tests, a short simulation, and the way from Postgres to Kafka, with kills
  needs: [postgres-and-kafka]
  flags: -parallel 4
  runs:
    - &units {in: ./..., except: test/sim}
    - {in: test/sim, env: GODEBUG=tracebacklabels=1}
    - &libraries {in: consume/... saga/... outbox/... inbox/...}
    - {in: test/integration/commands/sequences/model}
    - in: test/integration/commands/scenarios
      flags: -parallel 6 -cells wal-kafka
      tests: &main >-
        TestKills TestScenarios/first_steps TestScenarios/halt TestScenarios/parked_keys TestScenarios/lost_slot TestScenarios/audit

- name: lint
  level: ci
  about: Formatting, vet and the linters
  runs:
    - {make: lint GOGC=300}

- name: modules
  level: ci
  about: The unit tests of the other modules, and more seeds of the simulation
  flags: -parallel 4
  runs:
    - {in: test/sim, tests: TestSimulation, flags: -seeds 500, env: GODEBUG=tracebacklabels=1}
    - &modules {in: consume/natsjs consume/rabbitmq consume/telemetry/... inbox/redisinbox saga/sagametrics bench}

- name: race
  level: ci
  about: The unit tests of the concurrent packages, under the race detector (needs a C compiler)
  flags: -parallel 4
  runs:
    - in: >-
        internal/bridge internal/wal/... internal/poll internal/wiring/... internal/delivery/... internal/publish/...
        internal/daemon cmd/walferry replication internal/checkpoint sink/... consume/...
      race: true
      skip: >-
        ^TestEachCommandInAMessageExists$ ^TestIndexIsFineFirstAndCoarseLater$ ^TestNoAdviceAcceptsAGapBeforeRecover$
        ^TestNoAdviceForACopyTouchesTheOriginal$ ^TestNoAdviceTouchesTheSlotOfAnotherDatabase$ ^TestThePaceFitsTheReceiver$
        ^TestTheSizeOfASample$ ^TestThousandsOfTablesAreWithinTheLimits$

- name: compat
  level: ci
  about: The stored data of all releases, and the API and the programs of the latest one (needs the whole Git history)
  needs: [servers, rabbitmq-server]
  runs:
    - {in: test/compat, tags: rabbitmq, skip: ^TestGoGet$, flags: -parallel 6 -releases latest}

- name: conformance
  level: ci
  about: Kills, conformance and the main scenarios with each destination
  needs: [servers, rabbitmq-server]
  flags: -parallel 4
  runs:
    - in: test/integration/commands/scenarios
      tags: rabbitmq
      flags: -parallel 6 -cells ^wal-(nats|rabbitmq|webhook|sqs|file)$|^poll-(kafka|nats)$
      tests: *main
    - {in: test/integration/destinations/rabbitmq, tags: rabbitmq, tests: TestConformance}
    - {in: test/integration/destinations/nats, tests: TestSinkConformance TestStateConformance}
    - {in: test/integration/destinations/sqs, tests: TestConformance}
    - in: test/integration/destinations/state
      tests: >-
        TestKafkaStateConforms TestPostgresStateBesideKafkaConforms TestPostgresStateConforms
    - {in: test/integration/sources/stream, tests: TestKafkaSinkConforms}

- name: losses
  level: ci
  about: The tests that guard against lost events and wrongly deleted rows
  needs: [servers]
  flags: -parallel 4
  runs:
    - in: test/integration/commands/oncall
      tests: TestTheRowsOfDeletedLettersStay/audited/dead TestTheRowsOfDeletedLettersStay/audited/changed
    - {in: test/integration/commands/sequences, tests: TestDefaultSeeds TestSequences}
    - in: test/integration/failures/outage
      tests: >-
        TestBrokerIsKilledUnderLoad TestExactlyOnceUnderKills TestKillUnderLoad TestPostgresRestartsUnderLoad
        TestRestartsOfSessionsLeaveNothingBehind TestSecondSignalKills TestStandbyTakesOverFromAKilledLeader
    - in: test/integration/resend/audit
      tests: >-
        TestAComparisonThatMissesAReleasedRowWithdrawsTheRelease TestADeletionInOnePeriodExcusesNoSurplusInAnother
        TestADroppedPartitionLeavesTheTotals TestAKilledPruneCausesNoAlarm TestALateCommitIsVerified
        TestALossAtTheBrokerWithdrawsTheTotals TestAPartitionMayLeaveAndReturn TestAPruneThatHasBegunRespectsAWithdrawal
        TestAReaderThatIsNotRegisteredBlocksNothing TestAReaderWithdrawsItsReleaseWhenItFindsUnsentRows
        TestAReleaseDoesNotCoverALaterPartition TestARepeatedMarkCountsOnce TestAReplayOfWALWithoutItsPublicationNamesTheTable
        TestAReportThatHasBegunDoesNotUndoAWithdrawal TestARowIsDeletedOnlyWhenEachReaderHasPassedIt
        TestARowThatCommitsWhileANewSlotWaits TestARowThatWasReplacedWhileDetachedStays
        TestAServiceThatDeletesItsEventsAtOnceIsTold TestATableMayHaveAnotherNameForAWhile
        TestATableThatJoinsUnderARunningLeaderLosesNothing TestAnAlarmFollowsItsRows TestAnAlarmOutlastsDeletionsAndNewTotals
        TestAnAlarmStaysWhenItsRowsAreDeleted TestAnAlteredColumnHidesNoSurplus TestAnotherReadersDeadLetterHoldsOnlyItsRow
        TestBackfillAndRecoveryCorrectTheTotals
        TestConfigNewTurnsTheAuditOnOnlyIfItCanWork TestErasedRowsAreChangedAndNotUnsent TestHarmlessChangesAreNoAlarm
        TestInitAddsNoReaderBesideAPollerThatDeletes TestKeepDeletesWithTheRightsThatInitGives
        TestKillsAndPrunesUnderLoadLeaveAllVerified TestNoCommandWaitsForAHaltedBridge TestNoRowsAreReadForAReaderWithoutItsSlot
        TestPollingReportsRowsThatVanish TestPruneDeletesOnlyRowsThatItHasCompared TestPruneKeepsAPeriodThatStillGetsRows
        TestPruneNeedsNoMoreRightsThanWithoutTheAudit TestReconcileOnlyWarnsOfUpdatedRows TestRepackHidesNoUnsentRow
        TestRowsThatABackfillLeftOutAreNotVerified TestRowsThatATriggerKeepsAreReported TestRowsThatAreNotDueOrPendingAgain
        TestRowsThatTheSlotDoesNotShowAreUnknown TestTheBridgeReportsUnsentRowsEverywhere TestUnsentRowsAreFoundAmongUnknownOnes
        TestUnsentRowsAreNamedAndKept TestVerifiedRowsGoWhileLeftOutRowsStay
    - in: test/integration/resend/move
      tests: >-
        TestAMovePublishesOnlyTheMissingRows/jetstream TestAMovePublishesOnlyTheMissingRows/webhook
        TestDeadLettersKeepTheirMeaningAfterAMove/jetstream
    - in: test/integration/resend/reconcile
      tests: >-
        TestPrune TestPruneKeepsRowsFromBeforeTheirPublication TestPruneKeepsTheRowOfAnExpiredDeadLetter
        TestPruneKeepsTheRowsOfAGap TestPruneKeepsTheRowsOfAnAttachedPartition TestPruneKeepsWhatASkipHasLeftOut
        TestPruneKeepsWhatReconcileHasFoundMissing TestPrunePartitions TestPruneUnderRowLevelSecurity
    - in: test/integration/resend/recovery
      tests: >-
        TestGapsWhileDown TestRecoverADroppedSlot TestRecoverALostSlot TestRecoverAnAcceptedGap
        TestRecoverFromASlotOlderThanItsPublication TestRecoverWhatASlotHasSkipped TestRunRecoversASlotThatIsDroppedAgainAndAgain
        TestSlotIsLost TestTheSlotIsDroppedWhileASessionStarts
    - in: test/integration/sources/polling
      tests: >-
        TestACrashTakesBackNoPublishedRow TestAPollerDeletesNoUnsentRow TestKillsLoseNothing TestLateCommitIsPublished TestLostCommitsAreNoticed
        TestRewriteBetweenSnapshotAndRead TestRewriteDuringBackfillAndRecovery TestRewriteDuringPrune TestRewriteDuringReconcile
        TestRewritesDuringABacklog TestRowsStayIfTheBrokerHasLostTheirEvents
        TestSwitchThatHasLostItsLeasePublishesNothing
    - in: test/integration/sources/stream
      skip: '/^1[4-7]$'
      tests: >-
        TestOnlyWhatIsCommittedArrives TestPayloadsOfAMillionBytes TestRecordsHaveTheTimeOfTheirCommit
        TestRowsAndMessagesInCommitOrder TestSettingsOfTheRoleDoNotChangeBytes TestValuesKeepTheirBytes TestWalsenderContract
    - {in: test/integration/sources/synchronous, tests: TestTheListChangesWhileCommitsWait}
    - {in: test/integration/sources/tenants, tests: TestLaterRowsGetTheNewNameOfTheirSchema/15 TestTheTriggerOfTheGuide}
    - {in: test/services, tests: TestHandle TestKilledConsumer TestKilledRunner TestSagaFaults TestWrite}

- name: everyday
  level: ci
  about: What each deployment runs, one test each
  needs: [servers]
  flags: -parallel 4
  runs:
    - {in: test/integration/commands/edits, tests: TestAnotherSlotIsRefused}
    - {in: test/integration/commands/setup, tests: TestQuickStartWithTheWALAndKafka}
    - {in: test/integration/destinations/addresses, tests: TestPostgres}
    - {in: test/integration/destinations/kafka, tests: TestABacklogFitsALowLimit TestTheCodecOfAnUnchangedFile/without_the_key}
    - {in: test/integration/resend/repair, tests: TestGivingWay/at_a_low_rate}

- name: failover
  level: ci
  about: A failover of Postgres and an upgrade from the latest release, under load
  needs: [servers]
  runs:
    - in: test/integration/failures/faults
      tags: faults
      tests: TestFaults
      env: FAULT=postgres/failover,bridge/upgrade DELIVERY=at_least_once RELEASES=latest

- name: commands
  level: regression
  about: Set-up, edits, rights, the work on call, and the printed advice
  needs: [servers]
  flags: -parallel 4
  runs:
    - {in: test/integration/commands/*, except: test/integration/commands/scenarios test/integration/commands/deadends}
    - {in: test/integration/commands/deadends, flags: -parallel 6}

- name: scenarios
  level: regression
  about: The share of commands that runs each scenario with each source and each destination (needs Python 3.11+)
  needs: [servers, rabbitmq-server, moto-server]
  flags: -parallel 6 -sample
  runs:
    - {in: test/integration/commands/scenarios, tags: rabbitmq, skip: ^TestScenarios$/^oversized_rows$}
    - {in: test/integration/commands/scenarios, tags: moto, tests: TestScenarios, flags: -parallel 4 -cells sns}
    - {in: test/integration/commands/scenarios, tests: *main, flags: -parallel 4 -aged -sample=false -cells ^wal-(kafka|nats|webhook)$|^poll-kafka$}
    - in: test/integration/commands/scenarios
      tags: rabbitmq
      alone: true
      tests: >-
        TestHugeRows TestScenarioOfATopicForEachKey TestScenarios/oversized_rows

- name: monitoring
  level: regression
  about: The share of commands that needs Prometheus or Chromium, for alerts, runbooks and the status page (needs apt-get)
  needs: [servers, prometheus, chromium, jq]
  flags: -parallel 4
  runs:
    - in: test/integration/commands/oncall
      tags: prometheus browser
      tests: >-
        TestADeploymentInABrowser TestAFillingSlotInABrowser TestAFrozenWalsenderInABrowser TestAHealthyDeploymentInABrowser
        TestAlertRules TestDashboardQueriesReturnData TestRunbooks
    # A restart must take less than the five seconds of WalferrySlowToPublish.
    - {in: test/integration/commands/oncall, tags: prometheus browser, alone: true, tests: TestDelayedEventsWithKills}
    - {in: internal/admin, tags: browser, tests: TestThePageInABrowser}

- name: sources
  level: regression
  about: The stream, tables, polling, catching up, synchronous standby servers, tenants and connections
  needs: [servers]
  flags: -parallel 4
  runs:
    - {in: test/integration/sources/*}
    - in: test/integration/sources/stream
      alone: true
      tests: >-
        TestAMillionRowsInOneTransaction TestHugeValuesTakeNoMemory TestRowsAndMessagesInALargeTransaction
    - in: test/integration/sources/polling
      alone: true
      tests: >-
        TestHugeRowBecomesAClaimCheckInBoundedMemory TestHugeRowHaltsInBoundedMemory TestTheQuestionNoticesAnotherTableOrTrigger
    # On a busy machine, polls are so slow that spare connections open.
    - {in: test/integration/sources/synchronous, alone: true, tests: TestFiftyEntriesNeedNoFurtherConnection}

- name: destinations
  level: regression
  about: What is special to each broker, the formats, the stores, lists of addresses, and several destinations
  needs: [servers, rabbitmq-server]
  flags: -parallel 4
  runs:
    - {in: test/integration/destinations/*, tags: rabbitmq}
    - in: test/integration/destinations/rabbitmq
      tags: rabbitmq
      alone: true
      tests: >-
        TestAServerThatFreezesAndCrashesUnderLoad TestAnAlarmIsAStateAndBlocksNoStop

- name: sns
  level: regression
  about: The share of destinations that runs on moto (needs Python 3.11+)
  needs: [servers, moto-server]
  flags: -kills 30
  runs:
    - in: test/integration/destinations/sqs
      tags: moto
      tests: >-
        TestAPauseKeepsEventsForSeveralSubscriptionsOnMoto TestDoctorOnMoto TestEventsWaitForTheFirstSubscriptionOnMoto
        TestIgnoringATopicWithoutSubscriptionsFreesTheOthersOnMoto TestKillsBeforeTwoSubscriptionsOnMoto

- name: resend
  level: regression
  about: replay, reconcile, recover, repair, moves of Postgres, the audit and dead letters (needs micromamba)
  needs: [servers, neighbours]
  flags: -parallel 4
  runs:
    - {in: test/integration/resend/*}

- name: failures
  level: regression
  about: Outages, promotions, and the move to a mirrored Kafka (needs apt-get)
  needs: [servers, prometheus]
  flags: -parallel 4
  runs:
    - {in: test/integration/failures/*, except: test/integration/failures/promotion}
    - {in: test/integration/failures/promotion, tags: prometheus, flags: -parallel 16}
    - {in: test/integration/failures/outage, alone: true, tests: TestKafkaIsDownForLong TestTheStatusInABigTransaction}

- name: scale
  level: regression
  about: An old checkpoint topic, fifty databases, a large outbox, and the limits on what is kept (needs apt-get)
  needs: [servers, chromium]
  flags: -parallel 4
  runs:
    - {in: test/integration/scale/*, tags: browser}
    - {in: test/integration/scale/bounds, alone: true, tests: TestClosedLettersInKafkaAreReadOnce}

- name: deploy
  level: regression
  about: The demo of docker-compose.yml, without Docker
  needs: [servers, rabbitmq-server]
  flags: -parallel 4
  runs:
    - {in: test/integration/deploy/*, tags: rabbitmq}

- name: tools
  level: regression
  about: The code that starts and breaks the servers of the tests
  needs: [servers, rabbitmq-server]
  flags: -parallel 4
  runs:
    - {in: test/integration/tools/*, tags: rabbitmq}

- name: services
  level: regression
  about: The modules outbox, inbox, consume and saga on real servers, and the examples (needs apt-get and Python 3.11+)
  needs: [servers, rabbitmq-server, redis-server, python-tools]
  flags: -parallel 4
  runs:
    - {in: test/services, tags: rabbitmq python}
    - in: test/services
      tags: rabbitmq python
      alone: true
      tests: >-
        TestConsumeThroughAnOutage TestOnlyFinishedWorkIsCommitted TestSubscribeStopsAtAnyTime
    - {in: examples/shop/test examples/rabbitmq, tags: rabbitmq}
    - {in: examples/nats examples/orm examples/service}
    - {in: inbox/redisinbox examples/lock, tags: redis}
    - {in: test/integration/destinations/sqs, tags: python, tests: TestTheConsumerInPython}
    - {make: lint-python}

- name: traces
  level: regression
  about: Spans, as the OpenTelemetry Collector receives them
  needs: [servers]
  flags: -parallel 4
  runs:
    - {in: test/traces}

- name: cells
  level: long
  about: Each scenario with each pair of a source and a destination (needs Python 3.11+)
  needs: [servers, rabbitmq-server, moto-server]
  runs:
    - {in: test/integration/commands/scenarios, tags: rabbitmq, flags: -parallel 6, alone: true}
    - {in: test/integration/commands/scenarios, tags: moto, tests: TestScenarios, flags: -parallel 4 -cells sns}

# A part for each group of `make faults FAULT=list`. It runs each fault with each delivery.
- &faults
  name: faults-bridge
  level: long
  about: One group of faults on real servers
  needs: [servers]
  verbose: true
  runs: [{in: test/integration/failures/faults, tags: faults, run: ^TestFaults$, env: GROUP=bridge}]
- <<: *faults
  name: faults-postgres
  runs: [{in: test/integration/failures/faults, tags: faults, run: ^TestFaults$, env: GROUP=postgres}]
- <<: *faults
  name: faults-crashes
  runs: [{in: test/integration/failures/faults, tags: faults, run: ^TestFaults$, env: GROUP=crashes}]
- <<: *faults
  name: faults-failover
  runs: [{in: test/integration/failures/faults, tags: faults, run: ^TestFaults$, env: GROUP=failover}]
- <<: *faults
  name: faults-random-failovers
  runs: [{in: test/integration/failures/faults, tags: faults, run: ^TestFaults$, env: GROUP=random-failovers}]
- <<: *faults
  name: faults-slots
  runs: [{in: test/integration/failures/faults, tags: faults, run: ^TestFaults$, env: GROUP=slots}]
- <<: *faults
  name: faults-network
  runs: [{in: test/integration/failures/faults, tags: faults, run: ^TestFaults$, env: GROUP=network}]
- <<: *faults
  name: faults-kafka-leaders
  runs: [{in: test/integration/failures/faults, tags: faults, run: ^TestFaults$, env: GROUP=kafka-leaders}]
- <<: *faults
  name: faults-kafka-outages
  runs: [{in: test/integration/failures/faults, tags: faults, run: ^TestFaults$, env: GROUP=kafka-outages}]
- <<: *faults
  name: faults-kafka-errors
  runs: [{in: test/integration/failures/faults, tags: faults, run: ^TestFaults$, env: GROUP=kafka-errors}]
- <<: *faults
  name: faults-content
  runs: [{in: test/integration/failures/faults, tags: faults, run: ^TestFaults$, env: GROUP=content}]
- <<: *faults
  name: faults-memory
  runs: [{in: test/integration/failures/faults, tags: faults, run: ^TestFaults$, env: GROUP=memory}]
- <<: *faults
  name: faults-lag
  runs: [{in: test/integration/failures/faults, tags: faults, run: ^TestFaults$, env: GROUP=lag}]
- <<: *faults
  name: faults-commands
  runs: [{in: test/integration/failures/faults, tags: faults, run: ^TestFaults$, env: GROUP=commands}]
- <<: *faults
  name: faults-neighbours
  needs: [servers, neighbours]
  runs: [{in: test/integration/failures/faults, tags: faults, run: ^TestFaults$, env: GROUP=neighbours}]

- name: soak
  level: long
  about: Twenty minutes of random faults on real servers, with each delivery
  needs: [servers]
  verbose: true
  runs:
    - {in: test/integration/failures/faults, tags: faults, run: ^TestSoak$, env: MINUTES=20}
    - {in: test/integration/failures/faults, tags: faults, run: ^TestSoak$, env: MINUTES=20 DELIVERY=exactly_once}

- name: random
  level: long
  about: Simulations with new seeds, each error code of the servers, random sequences of commands, and pairs of faults with their advice
  needs: [servers]
  verbose: true
  runs:
    - {in: test/sim, flags: -first 0 -seeds 50000, env: GODEBUG=tracebacklabels=1}
    - {in: internal/bridge, run: TestOneErrorOfAServer TestALastingError, flags: -sweep 0}
    - {in: consume, run: TestModel, flags: -first 0 -seeds 50000}
    - {make: sequences}
    - {make: sequences SEQUENCES=-brokers=sqs}
    - {make: dead-ends}

- name: fuzz
  level: long
  about: A minute of fuzzing for each target
  verbose: true
  runs:
    - {make: fuzz}

- name: mutants
  level: long
  about: Known bugs are planted, and the tests and the audit must find each
  needs: [servers]
  verbose: true
  runs:
    - {make: mutants}
    - {in: test/integration/resend/audit, tags: faults, run: Mutant}

- name: kills
  level: long
  about: The tests with kills, with many more kills of walferry, the brokers, Postgres and the consumers
  needs: [servers, rabbitmq-server]
  verbose: true
  runs:
    - {in: test/integration/commands/scenarios, tags: rabbitmq, run: ^TestKills$, flags: -bridge-kills 30 -broker-kills 10}
    - {in: test/integration/destinations/nats, run: TestKillsWithBusyKeys, flags: -bridge-kills 30 -server-kills 10}
    - {in: test/integration/destinations/rabbitmq, tags: rabbitmq faults, run: TestAClusterLosesItsLeader}
    - {in: test/integration/destinations/sqs, run: TestKillsBeforeAFaultyQueue, flags: -kills 30}
    - {in: test/integration/sources/catchup, run: ^TestKills$, flags: -kills 50}
    - {in: test/integration/sources/polling, run: TestKillsLoseNothing, flags: -every-way -kills 30 -postgres-kills 5}
    - {in: test/integration/resend/poison, run: TestPoisonUnderCrashes, env: POISON_EVENTS=200000}
    - {in: test/services, tags: rabbitmq faults, run: TestConsumerKills}

- name: load
  level: long
  about: Reloads, pauses, switches to the WAL, rewrites and outages under load, more often and for longer
  needs: [servers, rabbitmq-server]
  verbose: true
  runs:
    - {in: test/integration/commands/scenarios, tags: rabbitmq, run: TestReloadsAndPausesUnderLoad, flags: -reloads 50 -pauses 20}
    - {in: test/integration/sources/polling, run: TestSwitchUnderLoad TestSwitchWithKills, flags: -switches 20}
    - {in: test/integration/sources/polling, run: TestRewritesDuringABacklog, flags: -rewrite-rows 60000}
    - {in: test/integration/destinations/several, run: TestOutageAndKills, flags: -rate 500 -outage 5m -kills 10 -baseline 1m}
    - {in: test/services, run: TestPostgresAway, flags: -outage 60s}

- name: sizes
  level: long
  about: A million rows or topics, thousands of tables, rows of 500 MB, and 200,000 dead letters
  needs: [servers, rabbitmq-server]
  verbose: true
  runs:
    - {in: test/integration/resend/reconcile, tags: faults, run: Million WhileRecordsExpire}
    - {in: test/integration/resend/audit, tags: faults, run: TestThousandsOfTables}
    - {in: test/integration/resend/audit, run: TestARepairSendsOnlyTheMissingRows, flags: -parallel 1 -rows 1000000}
    - {in: test/integration/commands/oncall, run: TestFindReadsLittle, flags: -events 1000000}
    - {in: test/integration/commands/scenarios, tags: rabbitmq, run: ATopicForEachKey, flags: -parallel 1 -topics 1000000 -cells wal-nats|wal-rabbitmq|poll-file}
    - {in: test/integration/commands/scenarios, run: TestScenarios/oversized_rows, flags: -parallel 1 -row-bytes 500000000 -cells wal-nats|poll-nats}
    - {in: test/integration/commands/scenarios, run: TestHugeRows, flags: -parallel 1 -huge-bytes 500000000}
    - {in: test/integration/resend/poison, tags: memory, run: TestMemoryWithDeadLetters}

- name: drills
  level: long
  about: Stalls, losses and planned maintenance on real servers, and the time until their alerts fire (needs apt-get and user namespaces)
  needs: [servers, rabbitmq-server, prometheus]
  verbose: true
  runs:
    - {in: test/integration/commands/oncall, tags: prometheus rabbitmq, run: TestDrills}
    - {in: test/integration/commands/scenarios, tags: rabbitmq, run: TestAnOutageHasOneCause, flags: -outages kafka|nats|rabbitmq}
    - {in: test/integration/destinations/state, tags: faults, run: TestAFileWithoutAFreeInode}

- name: patroni
  level: long
  about: The manual's recipes and upgrade steps for Patroni, behind HAProxy, with failovers that nobody attends (needs micromamba and apt-get)
  needs: [postgres-and-kafka, neighbours, haproxy, prometheus]
  verbose: true
  runs:
    - {in: test/integration/failures/patroni, tags: patroni, flags: -parallel 4}

- name: race-everywhere
  level: long
  about: The unit tests and the tests on real servers under the race detector (needs a C compiler and apt-get)
  needs: [servers, rabbitmq-server, redis-server]
  flags: -parallel 4
  runs:
    - {<<: *units, race: true}
    - {<<: *libraries, race: true}
    - {<<: *modules, race: true}
    - {in: test/integration/commands/scenarios test/services test/integration/destinations/rabbitmq test/integration/deploy/compose examples/..., tags: rabbitmq, race: true}
    - {in: inbox/redisinbox examples/lock, tags: redis, race: true}
    - &integration
      in: >-
        test/integration/commands/oncall test/integration/commands/rights test/integration/commands/setup
        test/integration/destinations/formats test/integration/destinations/nats test/integration/destinations/several
        test/integration/destinations/sqs test/integration/destinations/state test/integration/destinations/webhook
        test/integration/failures/outage test/integration/resend/audit test/integration/resend/poison
        test/integration/resend/reconcile test/integration/resend/recovery test/integration/resend/replay
        test/integration/scale/bounds test/integration/sources/catchup test/integration/sources/connection
        test/integration/sources/polling test/integration/sources/stream test/integration/sources/synchronous
        test/integration/sources/tables
      race: true

- name: versions
  level: long
  about: Each version of Postgres, the programs of each release, and streams that are captured anew
  needs: [servers, rabbitmq-server]
  runs:
    - {<<: *integration, race: false, env: WALFERRY_TEST_EVERY=1, alone: true}
    - {in: test/services, env: WALFERRY_TEST_EVERY=1, alone: true}
    - {make: compat RELEASES=all}
    - {in: test/integration/sources/stream, tags: capture, run: TestCapture, alone: true}
    - {make: unit cover, alone: true}

- name: poolers
  level: long
  about: Polling through PgBouncer and Pgpool-II, the modules through PgBouncer, and long commands through HAProxy (needs micromamba and apt-get)
  needs: [servers, neighbours, pgpool, haproxy]
  runs:
    - {in: test/integration/resend/repair, tags: pooler, run: ThroughPgBouncer IdleTimeout, flags: -parallel 4}
    - {in: test/integration/sources/polling, tags: pooler, run: ThroughPgBouncer ThroughPgpool HangsWhileItOpens}
    - {in: test/services, tags: pooler, run: ThroughPgBouncer}

- name: receivers
  level: long
  about: Webhooks with nginx, gunicorn and the reference verifiers (needs apt-get, pip and npm)
  needs: [servers, webhook-receivers]
  verbose: true
  runs:
    - {in: test/integration/destinations/webhook, tags: webhook, run: Nginx Gunicorn Verifiers Kills SlowTransaction, flags: -kills 30}

- name: interop
  level: long
  about: A schema registry, KafkaJS, aiokafka, Celery, Spring, Django, Flyway, Alembic, AWS's CLI and the manual's programs (needs Python 3.10+, Node and a JDK)
  needs: [servers, rabbitmq-server, interop-tools]
  runs:
    - {in: test/integration/destinations/formats, tags: interop, run: ^TestInterop}
    - {in: test/integration/destinations/rabbitmq, tags: interop rabbitmq, run: TestFramework}
    - {in: test/integration/commands/setup, tags: interop, run: ^TestTool}
    - {in: test/integration/destinations/sqs, tags: interop, run: CLI}
    - {in: test/integration/sources/stream, tags: snippets, run: TestSnippets}

- name: debezium
  level: long
  about: The records of a real Debezium, and the switch from it and back (780 MB once; needs Java 21+ in JAVA_HOME)
  needs: [servers]
  verbose: true
  runs:
    - {in: bench, tags: debezium, run: TestRecordsEqual TestSwitchFromDebeziumAndBack}

- name: mirrormaker
  level: long
  about: The manual's move and failover with MirrorMaker 2
  needs: [postgres-and-kafka, mirrormaker]
  runs:
    - {in: test/integration/failures/mirror, tags: mirrormaker, run: MirrorMaker}

- name: temporal
  level: long
  about: The shop's Temporal style on a real server (needs the Temporal CLI)
  needs: [servers]
  runs:
    - {in: examples/shop/temporal}
    - {make: lint-temporal}

- name: manual
  level: long
  about: The navigation, the pictures and the search of the manual's site, in Chromium (needs Python 3.10+)
  needs: [docs, chromium]
  runs:
    - {in: docs/site, tags: browser}

- name: compose
  level: long
  about: docker-compose.yml with all its profiles (needs Docker)
  verbose: true
  runs:
    - {in: test/integration/deploy/compose, tags: engine, run: TestInAnEngine, flags: '-profiles nats,rabbitmq,observe'}

- name: helm
  level: long
  about: The chart in a real API server, the Compose file and the systemd unit (needs micromamba and systemd-analyze)
  needs: [servers, helm-tools]
  runs:
    - {in: test/integration/deploy/helm, tags: helm}

- name: kubernetes
  level: long
  about: The chart with real pods, in a cluster of its own (needs Linux, micromamba, apt-get, and root or SUDO=sudo)
  needs: [servers, kubernetes-tools]
  verbose: true
  runs:
    - {in: test/integration/deploy/kubernetes, tags: kubernetes, flags: -exec $ROOT/test/integration/deploy/kubernetes/as-root.sh}

- name: archives
  level: long
  about: A release without images in dist/, its chart, its Go modules, and the quick start with its binary (needs micromamba)
  needs: [servers, helm-tools, snapshot]
  runs:
    - {in: test/integration/deploy/helm, tags: helm release, run: TestTheArchive}
    - {in: test/compat, run: TestGoGet}
    - {in: test/integration/commands/setup, run: TestQuickStart, env: WALFERRY_TEST_BINARY=$ROOT/dist/unpacked/walferry}

- name: year
  level: long
  about: An hour of steady load with the file of `config new`, in which a week lasts 69 seconds (needs apt-get)
  needs: [servers, prometheus]
  verbose: true
  runs:
    - {in: test/integration/commands/defaults, tags: speed, run: TestAYearInAnHour}

- name: speed
  level: long
  about: The packages for services beside hand-written code, single functions, the CPU time of traces, and the pace of webhooks
  needs: [servers, rabbitmq-server]
  verbose: true
  runs:
    - {in: test/services, tags: speed rabbitmq, bench: ., flags: -benchtime 1x}
    - {in: examples/shop/test, bench: ., flags: -benchtime 1x}
    - {<<: *units, bench: ., flags: -benchmem}
    - {in: test/integration/scale/age, tags: speed, run: TestTimes}
    - {in: test/integration/scale/cluster test/integration/resend/restart test/integration/resend/move, tags: speed, run: TestTimes}
    - {in: test/integration/scale/distance, tags: speed, run: TestTimes}
    - {in: test/integration/scale/volume, tags: speed, run: TestTimes TestKeepUnderLoad TestCost}
    - {in: test/integration/commands/oncall test/integration/sources/polling test/integration/scale/bounds, tags: speed, run: TestCost}
    - {in: test/integration/sources/synchronous, tags: speed, run: TestCost}
    - {in: test/traces test/integration/commands/defaults, tags: speed, run: TestCost}
    - {in: test/integration/destinations/webhook, tags: speed, run: TestPace, flags: -parallel 4}
