# A tag vX.Y.Z becomes a draft of a release, with binaries, checksums and SBOMs. Its image is pushed as soon as the tests have passed.
# .goreleaser.yaml has the details.
name: release

on:
  push:
    tags: ['v*']

permissions:
  contents: read

jobs:
  test:
    uses: ./.github/workflows/ci.yml

  release:
    needs: test
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    permissions:
      contents: write
      packages: write
    env:
      # GoReleaser would choose among the tags of the commit, and prefer v1.0.0-rc.1 to v1.0.0.
      GORELEASER_CURRENT_TAG: ${{ github.ref_name }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          fetch-depth: 0
      - uses: ./.github/actions/prepare
      - run: make release-check
      - run: |
          echo "$GITHUB_TOKEN" | docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin
          docker buildx create --use
          make release
        env:
          GITHUB_TOKEN: ${{ secrets.GITHUB_TOKEN }}
