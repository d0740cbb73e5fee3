# Every test of this repository is in one of these parts. `make test-all PART=name` runs a part, and `PART=list` lists them.
#
# The level of a part says when it runs:
#
#   test        `make test`
#   ci          .ci/run, which must end within 25 minutes. A new test with servers enters only in place of another
#   regression  on GitHub, for each push. A part must end within 15 minutes
#   long        on GitHub, once a week
#
# `needs` are targets of the Makefile that install something. `jobs` says how many folders are tested at once; the default is 1.
# They start in their order, so the longest should be first. The `flags` of a part apply to each of its runs. A `verbose` part prints the
# output of its tests, because they measure something.
#
# A run is either `make` with its arguments, or `go test` with these keys. Each value but that of `race` is a list of words.
#
#   in      folders. `name/...` also has the folders below it, unless they are in `except` or in another module
#   tags    build tags
#   run     patterns for -run; a test must match one of them. Likewise `skip` and `bench`
#   flags   more flags of `go test` or of the tests
#   env     variables; $ROOT is the root of the repository, also in flags
#   race    true for the race detector

- name: test
  level: test
  about: Unit tests, a short simulation, and the way from Postgres to Kafka, with kills
  needs: [postgres-and-kafka]
  jobs: 3
  flags: -parallel 4
  runs:
    - &units {in: ./..., except: test}
    - in: test/integration/commands/scenarios
      run: &main ^TestKills$ ^TestScenarios$/^(first_steps|halt|parked_keys|lost_slot|audit)$
      flags: -parallel 6 -cells wal-kafka
    - &libraries {in: consume/... saga/... outbox/... inbox/...}
    - {in: test/sim, env: GODEBUG=tracebacklabels=1}
    - {in: test/layout test/mutants test/parts test/integration/commands/sequences/model}

- name: modules
  level: ci
  about: The unit tests of the other modules, and more seeds of the simulation
  jobs: 2
  flags: -parallel 4
  runs:
    - {in: test/sim, run: TestSimulation, flags: -seeds 500, env: GODEBUG=tracebacklabels=1}
    - &modules {in: consume/natsjs consume/rabbitmq consume/telemetry/... inbox/redisinbox saga/sagametrics bench}

- name: race
  level: ci
  about: The unit tests of the concurrent packages, under the race detector (needs a C compiler)
  jobs: 2
  flags: -parallel 4
  runs:
    - in: bridge internal/impl/... internal/delivery/... internal/lib/kafka/... internal/ops/daemon cmd/walferry replication checkpoint/... sink/... consume/...
      skip: ^TestThePace ^TestIndexIsFine ^TestTheSizeOfASample ^TestThousandsOfTables ^TestEachCommandInAMessage ^TestNoAdvice
      race: true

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
  jobs: 3
  flags: -parallel 4
  runs:
    - in: test/integration/commands/scenarios
      tags: rabbitmq
      run: *main
      flags: -parallel 6 -cells ^wal-(nats|rabbitmq|webhook|sqs|file)$|^poll-(kafka|nats)$
    - {in: test/integration/destinations/rabbitmq, tags: rabbitmq, run: &conformance Conform}
    - {in: test/integration/destinations/nats test/integration/destinations/sqs test/integration/sources/stream test/integration/destinations/state, run: *conformance}

- name: losses
  level: ci
  about: The tests that guard against lost events and wrongly deleted rows
  needs: [servers]
  jobs: 3
  flags: -parallel 4
  runs:
    - {in: test/integration/failures/outage, run: &outage Kill Restarts}
    - {in: test/integration/resend/audit, skip: &audit ^TestARepair ^TestARestoration AfterARepair$ Exclu AllTables ^TestKeep(Out|Over|Names|Gives)}
    - {in: test/integration/commands/sequences}
    - {in: test/integration/sources/stream, run: Commit Bytes Contract, skip: '/^1[4-7]$'}
    - {in: test/integration/sources/polling, run: &polling ^TestKills Crash LateCommit Lost Rewrite}
    - {in: test/integration/resend/recovery, run: &recovery Slot Gap}
    - {in: test/integration/resend/reconcile, run: &reconcile Prune}
    - {in: test/integration/commands/oncall, run: ^TestTheRowsOfDeletedLettersStay$/^audited$}
    - {in: test/integration/sources/tenants, run: ^TestLaterRowsGetTheNewNameOfTheirSchema$/^15$ ^TestTheTriggerOfTheGuide$}
    - {in: test/services, run: &services ^TestKilled ^TestWrite$ ^TestHandle$ ^TestSagaFaults$}

- name: everyday
  level: ci
  about: What each deployment runs, one test each. Other parts have the rest of these folders
  needs: [servers]
  jobs: 3
  flags: -parallel 4
  runs:
    - {in: test/integration/destinations/kafka, run: ^TestABacklogFitsALowLimit$ ^TestARegeneratedFileKeepsItsCodec$/^as_generated$}
    - {in: test/integration/commands/setup, run: ^TestQuickStartWithTheWALAndKafka$}
    - {in: test/integration/resend/repair, run: ^TestGivingWay$/^at_a_low_rate$}
    - {in: test/integration/commands/edits, run: ^TestAnotherSlotIsRefused$}
    - {in: test/integration/destinations/addresses, run: ^TestPostgres$}

- name: failover
  level: ci
  about: A failover of Postgres and an upgrade from the latest release, under load
  needs: [servers]
  runs:
    - in: test/integration/failures/faults
      tags: faults
      run: ^TestFaults$
      env: FAULT=postgres/failover,bridge/upgrade DELIVERY=at_least_once RELEASES=latest

- name: postgres
  level: regression
  about: The stream, tables, set-up, connections, rights, the stores and the formats
  needs: [servers]
  jobs: 3
  flags: -parallel 4
  runs:
    - {in: test/integration/commands/setup test/integration/sources/connection test/integration/sources/catchup}
    - {in: test/integration/sources/stream, skip: *conformance}
    - {in: test/integration/destinations/state, skip: *conformance}
    - {in: test/integration/sources/tables test/integration/destinations/formats test/integration/scale/bounds test/integration/commands/rights}

- name: commands
  level: regression
  about: Dead letters, outages, and the printed advice
  needs: [servers]
  jobs: 3
  flags: -parallel 4
  runs:
    - {in: test/integration/resend/poison}
    - {in: test/integration/failures/outage, skip: *outage}
    - {in: test/integration/commands/oncall}
    - {in: test/integration/commands/deadends, flags: -parallel 6, skip: &edits ^TestEachEdit}

- name: polling
  level: regression
  about: Reading an outbox without a replication slot
  needs: [servers]
  runs:
    - {in: test/integration/sources/polling, skip: *polling, flags: -parallel 4}

- name: resend
  level: regression
  about: reconcile, recover and replay
  needs: [servers]
  jobs: 3
  flags: -parallel 4
  runs:
    - {in: test/integration/resend/reconcile, skip: *reconcile}
    - {in: test/integration/resend/recovery, skip: *recovery}
    - {in: test/integration/resend/replay}

- name: repair
  level: regression
  about: Each command that reads outbox rows beside a migration, and what a repair says about a gap
  needs: [servers]
  runs:
    - {in: test/integration/resend/repair, flags: -parallel 4}

- name: promotion
  level: regression
  about: Events that a promotion has lost, a copy beside its original, and recoveries that nobody attends
  needs: [servers]
  runs:
    - {in: test/integration/failures/promotion, flags: -parallel 6}

- name: audit
  level: regression
  about: Repairs after an audit, publications of all tables, and keep on a slow or busy server
  needs: [servers]
  runs:
    - {in: test/integration/resend/audit, run: *audit, flags: -parallel 4}

- name: volume
  level: regression
  about: The rows that Postgres reads, and the temporary files that it writes, for the jobs on a large outbox
  needs: [servers]
  runs:
    - {in: test/integration/scale/volume, flags: -parallel 4}

- name: tenants
  level: regression
  about: Tables that come and go under a pattern, and the SQL of the guide for tenants
  needs: [servers]
  runs:
    - {in: test/integration/sources/tenants, flags: -parallel 4}

- name: edits
  level: regression
  about: Each edit of the configuration that is not harmless, by a reload and by a restart, and the advice that it prints
  needs: [servers]
  runs:
    - {in: test/integration/commands/deadends, flags: -parallel 6, run: *edits}
    - {in: test/integration/commands/edits, flags: -parallel 4}

- name: brokers
  level: regression
  about: What is special to Kafka, JetStream, RabbitMQ, SQS, SNS and webhooks, lists of addresses, and several destinations
  needs: [servers, rabbitmq-server]
  jobs: 3
  flags: -parallel 4
  runs:
    - {in: test/integration/destinations/rabbitmq, tags: rabbitmq, skip: *conformance}
    - {in: test/integration/destinations/nats test/integration/destinations/sqs, skip: *conformance}
    - {in: test/integration/destinations/webhook test/integration/destinations/several test/integration/destinations/kafka}
    - {in: test/integration/destinations/addresses, tags: rabbitmq}
    - {in: test/integration/deploy/compose, tags: rabbitmq}
    - {in: test/integration/tools/servers, tags: rabbitmq}

- name: cells
  level: regression
  about: Each scenario from the WAL to Kafka, JetStream and RabbitMQ
  needs: [servers, rabbitmq-server]
  runs:
    - {in: test/integration/commands/scenarios, tags: rabbitmq, flags: -parallel 6 -cells ^wal-(kafka|nats|rabbitmq)$}

- name: cells-others
  level: regression
  about: Each scenario from the WAL to the other destinations but SNS
  needs: [servers, rabbitmq-server]
  runs:
    - {in: test/integration/commands/scenarios, tags: rabbitmq, flags: -parallel 6 -cells ^wal- -skip-cells -(kafka|nats|rabbitmq)$}

- name: cells-polling
  level: regression
  about: Each scenario with polling, and each destination but SNS
  needs: [servers, rabbitmq-server]
  runs:
    - {in: test/integration/commands/scenarios, tags: rabbitmq, flags: -parallel 6 -skip-cells ^wal-}

- name: age
  level: regression
  about: What commands fetch from an old checkpoint topic, also with fifty databases, and the main scenarios with each store old and crowded
  needs: [servers]
  runs:
    - {in: test/integration/scale/age}
    - {in: test/integration/commands/scenarios, run: *main, flags: -parallel 4 -aged -cells ^wal-(kafka|nats|webhook)$|^poll-kafka$}

- name: cluster
  level: regression
  about: init, doctor, status and drop with fifty databases or 500 tables, and the advice that they print
  needs: [servers]
  runs:
    - {in: test/integration/scale/cluster}

- name: mirror
  level: regression
  about: The manual's move and failover to a copy of a Kafka cluster, with each place and age of the state
  needs: [postgres-and-kafka]
  runs:
    - {in: test/integration/failures/mirror, flags: -parallel 4}

- name: sns
  level: regression
  about: Each scenario with SNS, and kills before a topic with two subscriptions, on moto (needs Python 3.11+)
  needs: [servers, moto-server]
  runs:
    - {in: test/integration/destinations/sqs, tags: moto, run: OnMoto, flags: -kills 30}
    - {in: test/integration/commands/scenarios, tags: moto, run: ^TestScenarios$, flags: -parallel 4 -cells sns}

- name: services
  level: regression
  about: The modules outbox, inbox, consume and saga on real servers, and the examples (needs apt-get and Python 3.11+)
  needs: [servers, rabbitmq-server, redis-server, python-tools]
  jobs: 3
  flags: -parallel 4
  runs:
    - {in: test/services, tags: rabbitmq python, skip: *services}
    - {in: examples/shop/test examples/rabbitmq, tags: rabbitmq}
    - {in: examples/nats examples/orm examples/service}
    - {in: inbox/redisinbox examples/lock, tags: redis}
    - {in: test/integration/destinations/sqs, tags: python, run: InPython}
    - {make: lint-python}

- name: monitoring
  level: regression
  about: Alerts and runbooks with Prometheus, the status page in Chromium, and traces (needs apt-get)
  needs: [servers, prometheus, chromium, jq]
  jobs: 3
  flags: -parallel 4
  runs:
    - {in: test/integration/commands/oncall, tags: prometheus browser, run: AlertRules Runbooks Dashboard Browser DelayedEventsWithKills}
    - {in: internal/ops/admin test/integration/scale/cluster, tags: browser, run: Browser}
    - {in: test/traces}
    - {in: test/integration/failures/promotion, tags: prometheus, run: Runbook}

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
  about: Simulations with new seeds, random sequences of commands, and pairs of faults with their advice
  needs: [servers]
  verbose: true
  runs:
    - {in: test/sim, flags: -first 0 -seeds 50000, env: GODEBUG=tracebacklabels=1}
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
  about: Stalls, losses and planned maintenance on real servers, and the time until their alerts fire (needs apt-get)
  needs: [servers, rabbitmq-server, prometheus]
  verbose: true
  runs:
    - {in: test/integration/commands/oncall, tags: prometheus rabbitmq, run: TestDrills}
    - {in: test/integration/commands/scenarios, tags: rabbitmq, run: TestAnOutageHasOneCause, flags: -outages kafka|nats|rabbitmq}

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
  jobs: 2
  flags: -parallel 4
  runs:
    - {<<: *units, race: true}
    - {<<: *libraries, race: true}
    - {<<: *modules, race: true}
    - {in: test/integration/commands/scenarios test/services test/integration/destinations/rabbitmq test/integration/deploy/compose examples/..., tags: rabbitmq, race: true}
    - {in: inbox/redisinbox examples/lock, tags: redis, race: true}
    - &integration
      in: >-
        test/integration/failures/outage test/integration/commands/setup test/integration/resend/poison test/integration/sources/connection test/integration/sources/stream
        test/integration/sources/tables test/integration/destinations/state test/integration/destinations/formats test/integration/resend/reconcile test/integration/resend/recovery
        test/integration/resend/replay test/integration/sources/polling test/integration/sources/catchup test/integration/resend/audit test/integration/scale/bounds test/integration/commands/rights test/integration/commands/oncall test/integration/destinations/nats test/integration/destinations/sqs test/integration/destinations/webhook
        test/integration/destinations/several
      race: true

- name: versions
  level: long
  about: Each version of Postgres, the programs of each release, and streams that are captured anew
  needs: [servers, rabbitmq-server]
  runs:
    - {<<: *integration, race: false, env: WALFERRY_TEST_EVERY=1}
    - {in: test/services, env: WALFERRY_TEST_EVERY=1}
    - {make: compat RELEASES=all}
    - {in: test/integration/sources/stream, tags: capture, run: TestCapture}
    - {make: unit cover}

- name: poolers
  level: long
  about: Polling through PgBouncer and Pgpool-II, and long commands through HAProxy (needs micromamba and apt-get)
  needs: [servers, neighbours, pgpool, haproxy]
  runs:
    - {in: test/integration/resend/repair, tags: pooler, run: ThroughPgBouncer IdleTimeout, flags: -parallel 4}
    - {in: test/integration/sources/polling, tags: pooler, run: ThroughPgBouncer ThroughPgpool HangsWhileItOpens}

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
    - {in: test/integration/scale/cluster, tags: speed, run: TestTimes}
    - {in: test/integration/scale/volume, tags: speed, run: TestTimes TestKeepUnderLoad TestCost}
    - {in: test/integration/commands/oncall test/integration/sources/polling test/integration/scale/bounds, tags: speed, run: TestCost}
    - {in: test/traces, tags: speed, run: TestCost}
    - {in: test/integration/destinations/webhook, tags: speed, run: TestPace, flags: -parallel 4}
