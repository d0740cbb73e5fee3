# Each job that calls make uses this action, so all of them test with the same servers. The scripts in test/servers name their versions.
# Without micromamba, they would take the distribution's RabbitMQ.
name: prepare
description: Install Go, Java and micromamba

inputs:
  java:
    description: the version of Java
    default: '17'
  conda:
    description: more packages from conda-forge
    default: ''

runs:
  using: composite
  steps:
    - uses: actions/setup-go@b7ad1dad31e06c5925ef5d2fc7ad053ef454303e # v7.0.0
      with:
        go-version: '1.26'
    - uses: actions/setup-java@b6effb05e454b25005698d916606bdc6ffcbf961 # v5.7.0
      with:
        distribution: temurin
        java-version: ${{ inputs.java }}
    - name: Install micromamba, with the runner's conda
      shell: bash
      run: |
        "$CONDA/bin/conda" create --quiet --yes --override-channels --channel conda-forge --prefix "$RUNNER_TEMP/tools" micromamba ${{ inputs.conda }}
        echo "$RUNNER_TEMP/tools/bin" >>"$GITHUB_PATH"
    # AppArmor on Ubuntu 24.04 allows the sandbox of Chrome, but not that of the runner's Chromium.
    - shell: bash
      run: |
        sudo apt-get update
        echo CHROMIUM=google-chrome >>"$GITHUB_ENV"
