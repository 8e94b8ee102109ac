name: test

on:
  push:
    branches: [main]
    tags: ["v*"]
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
    timeout-minutes: 120
    container:
      image: rust:1.100-bookworm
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
      image: rust:1.100-bookworm
      options: --privileged --init --shm-size 10g
      # The package tests mount overlays, which cannot lie on the container's own.
      volumes: [/tmp]
    strategy:
      fail-fast: false
      matrix:
        postgres: [14, 16, 17, 18]
        parts: [everything slow random ordinary distant tls drivers]
        # Debian's own version runs all parts, including those that choose their versions themselves. They take more than
        # eight hours on two CPUs, so each of these jobs takes every sixth part.
        include:
          - { postgres: 15, share: 1/6 }
          - { postgres: 15, share: 2/6 }
          - { postgres: 15, share: 3/6 }
          - { postgres: 15, share: 4/6 }
          - { postgres: 15, share: 5/6 }
          - { postgres: 15, share: 6/6 }
    env:
      MAJOR: ${{ matrix.postgres }}
      CHOSEN: ${{ matrix.parts }}
      SHARE: ${{ matrix.share }}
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
      - if: matrix.parts
        run: deploy/test-versions "$MAJOR"
      # `kubernetes` needs cgroup v1, which these runners lack.
      - if: matrix.share
        run: |
          list=$(deploy/test --list)
          parts=$(echo "$list" | sed '1,/^Parts of --long/d' | awk '{ print $1 }' | split -n "r/$SHARE")
          echo "PARTS=$(echo "$parts" | grep -vxE 'programs|kubernetes' | xargs)" >>"$GITHUB_ENV"
      - run: echo "$CHOSEN $PARTS" | xargs deploy/test --long programs

  release:
    if: github.ref_type == 'tag'
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 120
    container:
      image: rust:1.100-bookworm
      options: --privileged --init
    strategy:
      matrix:
        include:
          - { arch: amd64, runner: ubuntu-24.04, charts: charts }
          - { arch: arm64, runner: ubuntu-24.04-arm }
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: ./.github/actions/prepare
      - name: Compare the tag with the version
        run: grep -xF "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - run: deploy/release ${{ matrix.arch }} ${{ matrix.charts }}
      - run: deploy/tests/install-release target/dist ${{ matrix.arch }}
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.arch }}
          path: target/dist

  # A draft, which a maintainer publishes.
  publish:
    needs: [ci, release]
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    env:
      GH_TOKEN: ${{ github.token }}
      GH_REPO: ${{ github.repository }}
    steps:
      - uses: actions/download-artifact@v4
      - run: |
          sort -k2 ./*/SHA256SUMS >SHA256SUMS
          gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes 'See CHANGELOG.md.' ./*/regent* SHA256SUMS
