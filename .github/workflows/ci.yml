# One job for each line of .ci/steps. scheduled.yml has the long tests.
name: ci

on:
  push:
    branches: [main]
  pull_request:
  workflow_call: # by release.yml

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

env:
  CHROMIUM: google-chrome # AppArmor on Ubuntu 24.04 allows the sandbox of Chrome, but not that of the runner's Chromium

jobs:
  list:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      steps: ${{ steps.read.outputs.steps }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
      - id: read
        run: echo "steps=$(jq --raw-input --slurp --compact-output 'split("\n") | map(select(test("^[^#]")))' .ci/steps)" >>"$GITHUB_OUTPUT"

  step:
    name: ${{ matrix.command }}
    needs: list
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    strategy:
      fail-fast: false
      matrix:
        command: ${{ fromJSON(needs.list.outputs.steps) }}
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
          java-version: '17'
      - uses: actions/cache@27d5ce7f107fe9357f9df03efb73ab90386fccae # v5.0.5
        with:
          path: |
            .cache/bin
            .cache/servers
          key: tools-${{ runner.os }}-${{ strategy.job-index }}-${{ hashFiles('Makefile', 'test/servers/**') }}
      - run: sudo apt-get update
      - run: ${{ matrix.command }}

  # Needs a Docker engine. .ci/run makes the same comparison without one.
  compose:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
      - uses: actions/setup-go@b7ad1dad31e06c5925ef5d2fc7ad053ef454303e # v7.0.0
        with:
          go-version: '1.26'
      - run: make compose
