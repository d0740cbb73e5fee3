# One job for each long part of test/parts/parts.yaml, and one for known vulnerabilities, once a week.
name: scheduled

on:
  schedule:
    - cron: '17 2 * * 0'
  workflow_dispatch:

permissions:
  contents: read

jobs:
  list:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      parts: ${{ steps.read.outputs.parts }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
      - uses: actions/setup-go@b7ad1dad31e06c5925ef5d2fc7ad053ef454303e # v7.0.0
        with:
          go-version: '1.26'
      - id: read
        shell: bash # with pipefail
        run: |
          parts=$(go run ./test/parts -names long | jq --raw-input --null-input --compact-output '[inputs]')
          echo "parts=$parts" >>"$GITHUB_OUTPUT"

  part:
    name: ${{ matrix.part }}
    needs: list
    runs-on: ubuntu-24.04
    timeout-minutes: 330
    strategy:
      fail-fast: false
      matrix:
        part: ${{ fromJSON(needs.list.outputs.parts) }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          fetch-depth: 0 # the releases are built from the history
      - uses: ./.github/actions/prepare
        with:
          java: ${{ matrix.part == 'debezium' && '21' || '17' }}
          conda: ${{ matrix.part == 'temporal' && 'temporalio-cli' || '' }}
      - if: matrix.part == 'kubernetes'
        run: chmod o+x "$HOME" # under root, the servers run as another user, who must reach .cache
      - run: make test-all PART=${{ matrix.part }} SUDO=sudo

  govulncheck:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
      - uses: ./.github/actions/prepare
      - run: make govulncheck
