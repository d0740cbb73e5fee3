# A release: binaries for Linux and macOS, images for Linux, checksums, and lists of contents (SBOM).
# `make release-check` builds everything but the images, and tries an archive. A tag vX.Y.Z publishes: .github/workflows/release.yml.
version: 2

before:
  hooks:
    - sh deploy/release.sh ghcr.io/walferry/walferry {{ .Version }} bin/release
    - rm -rf bin/release/licenses
    - sh deploy/licenses.sh ./cmd/walferry bin/release/licenses

builds:
  - main: ./cmd/walferry
    env: [CGO_ENABLED=0]
    flags: [-trimpath]
    ldflags: -s -w -X main.version=v{{ .Version }} -X main.commit={{ .ShortCommit }}
    mod_timestamp: "{{ .CommitTimestamp }}" # so that everybody can build the same bytes
    goos: [linux, darwin]
    goarch: [amd64, arm64]

archives:
  - formats: [tar.gz]
    files: # the manual, and the files that it tells you to install
      - LICENSE
      - {src: bin/release/licenses, dst: licenses}
      - "*.md"
      - walferry.example.yaml
      - docs/**.md
      - docs/images
      - deploy/grafana
      - {src: bin/release/helm, dst: deploy/helm}
      - {src: bin/release/kubernetes, dst: deploy/kubernetes}
      - deploy/postgres
      - deploy/prometheus
      - deploy/systemd

checksum:
  name_template: checksums.txt

sboms:
  - artifacts: binary
    cmd: cyclonedx-gomod
    args: [bin, -json, -output, $document, $artifact]
    documents: ["{{ .Binary }}_{{ .Version }}_{{ .Os }}_{{ .Arch }}.cdx.json"]

# The image is pushed at once, although the release is still a draft. So it has only its version as a tag, and no tag that moves.
dockers_v2:
  - images: [ghcr.io/walferry/walferry]
    tags: ["{{ .Version }}"]
    platforms: [linux/amd64, linux/arm64]
    dockerfile: deploy/release.Dockerfile
    extra_files: [bin/release/licenses]
    sbom: true

changelog:
  disable: true # CHANGELOG.md is written by hand

release:
  github: {owner: walferry, name: walferry}
  draft: true # a person reads the notes before they and the archives are public
  footer: "[Changelog](https://github.com/walferry/walferry/blob/v{{ .Version }}/CHANGELOG.md)"
