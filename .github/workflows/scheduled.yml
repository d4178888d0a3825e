# Runs what takes too long for each change, or can fail without one: all checks, trials and fuzzers, and advisories.
name: scheduled
on:
  schedule:
    - cron: "17 2 * * 6"
  workflow_dispatch:
permissions:
  contents: read
env:
  RUSTUP_TOOLCHAIN: "1.100"
  CARGO_INCREMENTAL: "0"

jobs:
  xtask:
    name: ${{ matrix.command }}
    strategy:
      fail-fast: false
      matrix:
        # A test of xtask checks that each trial is here.
        command:
          - ci --full
          - deny --advisories
          - fuzz
          - sim --duration 120m
          - gameday --all --part 1/8
          - gameday --all --part 2/8
          - gameday --all --part 3/8
          - gameday --all --part 4/8
          - gameday --all --part 5/8
          - gameday --all --part 6/8
          - gameday --all --part 7/8
          - gameday --all --part 8/8
          - gameday --minutes 60
          - gameday --minutes 1 none/rolling-restart none/undo-key none/undo-prefix none/undo-keyspace none/restore-cluster
          - trial backup
          - compat chaos-clients
          - compat chart
          - trial console
          - compat etcd-diff
          - compat etcd-programs
          - compat etcd-suite
          - trial health
          - compat kafka
          - compat kafka --tansu
          - compat openapi
          - bench performance --quick
          - compat redis-diff
          - compat redis-diff --shards
          - compat redis-diff --sequences 150 --splits 12 --replicas 12
          - bench redis-memory
          - compat redis-packages
          - compat redis-packages --shards
          - compat redis-smoke
          - compat redis-suite
          - compat redis-suite --shards
          - compat redis-failover
          - compat redis-partition
          - trial growth
          - trial jobs
          - trial healing
          - trial neighbor
          - bench snapshot-memory
          - bench split-speed
          - bench overload
          - bench partial-failures
          - bench instructions
          - bench levels
          - bench saga-timers
          - bench saga-timers --backlog
          - trial shop
          - trial bounds
          - bench teams flood
          - bench teams idle
          - bench training
          - compat upgrade
          - trial doc-commands
    runs-on: ubuntu-24.04
    # The tests install Debian packages, and create network namespaces and control groups.
    container:
      image: rust:1.100-bookworm
      options: --privileged --init --cgroupns=host
    timeout-minutes: 300
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component clippy,rustfmt
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - run: apt-get update && apt-get install -y --no-install-recommends etcd-client iproute2 nftables postgresql redis-server
      - run: cargo xtask ${{ matrix.command }}
      - if: failure() && matrix.command == 'fuzz'
        uses: actions/upload-artifact@v6
        with:
          name: fuzz
          path: |
            target/fuzz/*-crash-*
            target/fuzz/*-oom-*
            target/fuzz/*-timeout-*
      - if: failure() && startsWith(matrix.command, 'gameday')
        uses: actions/upload-artifact@v6
        with:
          name: gameday-${{ strategy.job-index }}
          path: target/gameday/logs
