name: test

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

env:
  CARGO_INCREMENTAL: "0"

# The tests create namespaces, mounts and firewall rules, so their containers are privileged.
jobs:
  ci:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    container:
      image: rust:1.95-bookworm
      options: --privileged --init --shm-size 10g
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: ./.github/actions/prepare
      - run: .ci/run

  nightly:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 350
    container:
      image: rust:1.95-bookworm
      options: --privileged --init --shm-size 10g
      # The package tests mount overlays, which cannot lie on the container's own.
      volumes: [/tmp]
    strategy:
      fail-fast: false
      matrix:
        postgres: [14, 16, 17, 18]
        parts: [programs everything slow random ordinary distant tls drivers]
        # Debian's own version runs all parts, including those that choose their versions themselves.
        include:
          - { postgres: 15, parts: "" }
    env:
      MAJOR: ${{ matrix.postgres }}
      PARTS: ${{ matrix.parts }}
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # the upgrade tests build earlier releases
          persist-credentials: false
      - uses: ./.github/actions/prepare
      - name: Get PostgreSQL
        run: |
          deploy/setup
          bin=$(deploy/get-postgres "$MAJOR")
          echo "REGENT_PG_BIN=$bin" >>"$GITHUB_ENV"
          # Unions need version 15, so their tests are skipped on 14.
          if [ "$MAJOR" = 14 ]; then echo "CI=" >>"$GITHUB_ENV"; fi
      - run: deploy/test-versions "$MAJOR"
      - run: echo "$PARTS" | xargs deploy/test --long
