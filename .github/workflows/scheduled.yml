# The tests that take too long for each change, once a week. test/targets checks that these and .ci/steps reach every test.
name: scheduled

on:
  schedule:
    - cron: '17 2 * * 0'
  workflow_dispatch:

permissions:
  contents: read

env:
  CHROMIUM: google-chrome # AppArmor on Ubuntu 24.04 allows the sandbox of Chrome, but not that of the runner's Chromium

jobs:
  test:
    name: ${{ matrix.command }}
    runs-on: ubuntu-24.04
    timeout-minutes: 330
    strategy:
      fail-fast: false
      matrix:
        include:
          - command: make faults GROUP=bridge DELIVERY=at_least_once
          - command: make faults GROUP=bridge DELIVERY=exactly_once
          - command: make faults GROUP=postgres DELIVERY=at_least_once
          - command: make faults GROUP=postgres DELIVERY=exactly_once
          - command: make faults GROUP=crashes DELIVERY=at_least_once
          - command: make faults GROUP=crashes DELIVERY=exactly_once
          - command: make faults GROUP=failover DELIVERY=at_least_once
          - command: make faults GROUP=failover DELIVERY=exactly_once
          - command: make faults GROUP=slots DELIVERY=at_least_once
          - command: make faults GROUP=slots DELIVERY=exactly_once
          - command: make faults GROUP=network DELIVERY=at_least_once
          - command: make faults GROUP=network DELIVERY=exactly_once
          - command: make faults GROUP=kafka-leaders DELIVERY=at_least_once
          - command: make faults GROUP=kafka-leaders DELIVERY=exactly_once
          - command: make faults GROUP=kafka-outages DELIVERY=at_least_once
          - command: make faults GROUP=kafka-outages DELIVERY=exactly_once
          - command: make faults GROUP=kafka-errors DELIVERY=at_least_once
          - command: make faults GROUP=kafka-errors DELIVERY=exactly_once
          - command: make faults GROUP=content DELIVERY=at_least_once
          - command: make faults GROUP=content DELIVERY=exactly_once
          - command: make faults GROUP=memory DELIVERY=at_least_once
          - command: make faults GROUP=memory DELIVERY=exactly_once
          - command: make faults GROUP=lag DELIVERY=at_least_once
          - command: make faults GROUP=lag DELIVERY=exactly_once
          - command: make faults GROUP=commands DELIVERY=at_least_once
          - command: make faults GROUP=commands DELIVERY=exactly_once
          - command: make faults GROUP=neighbours DELIVERY=at_least_once
          - command: make faults GROUP=neighbours DELIVERY=exactly_once
          - command: make integration FOLDERS=internal/testkit/servers
          - command: make soak MINUTES=20
          - command: make soak MINUTES=20 DELIVERY=exactly_once
          - command: make integration scenarios rabbitmq redis RACE=1 JOBS=2
          - command: make integration WALFERRY_TEST_EVERY=1
          - command: make compat RELEASES=all
          - command: make nightly
          - command: make sequences
          - command: make dead-ends
          - command: make mutants
          - command: make fuzz
          - command: make broker-kills batch-kills catch-up-kills poll-kills poll-switches poll-rewrites
          - command: make consumer-kills
          - command: make rabbitmq-cluster rabbitmq-frameworks
          - command: make neighbours poll-pooler
          - command: make poison memory huge-rows million topics audit-mutants
          - command: make control outage
          - command: make drills
          - command: make webhook
          - command: make sqs sequences SEQUENCES=-brokers=sqs
          - command: make destinations
          - command: make docs-test
          - command: make interop snippets
          - command: make migration-tools
          - command: make debezium switch
          - command: make temporal
            conda: temporalio-cli
          - command: make helm
          - command: make kubernetes SUDO=sudo
          - command: make release-check
          - command: make compose PROFILES=nats,rabbitmq,observe
          - command: make captures unit cover
          - command: make speed benchmarks traces COST=1
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          fetch-depth: 0 # the releases are built from the history
      - uses: actions/setup-go@b7ad1dad31e06c5925ef5d2fc7ad053ef454303e # v7.0.0
        with:
          go-version: '1.26'
      - uses: actions/setup-java@b6effb05e454b25005698d916606bdc6ffcbf961 # v5.7.0
        with:
          distribution: temurin
          java-version: '21' # for Debezium
      - name: Install micromamba, with the runner's conda
        run: |
          "$CONDA/bin/conda" create --quiet --yes --override-channels --channel conda-forge --prefix "$RUNNER_TEMP/tools" micromamba ${{ matrix.conda }}
          echo "$RUNNER_TEMP/tools/bin" >>"$GITHUB_PATH"
          sudo apt-get update
      - if: startsWith(matrix.command, 'make kubernetes')
        run: chmod o+x "$HOME" # under root, the servers run as another user, who must reach .cache
      - run: ${{ matrix.command }}
