# Runs what takes too long for each change, or can fail without one: all checks, trials and fuzzers, and advisories.
name: scheduled
on:
  schedule:
    - cron: "17 2 * * 6"
  workflow_dispatch:
permissions:
  contents: read
env:
  RUSTUP_TOOLCHAIN: "1.90"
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
          - backup
          - chaos-clients
          - chart
          - console
          - etcd-diff
          - etcd-programs
          - etcd-suite
          - gameday none/nothing none/nightly-snapshot none/rolling-restart none/undo-key none/rotate-password none/grow-and-delete
          - gameday killed/nothing disk-full/nothing disk-unmounted/nothing drops-large-packets/nothing leaked-connections/nothing stale-password/nothing
          - gateway-speed
          - health
          - health --quiet-for 10m
          - kafka
          - kafka --tansu
          - openapi
          - performance --quick
          - redis-diff
          - redis-diff --shards
          - redis-memory
          - redis-packages
          - redis-packages --shards
          - redis-smoke
          - redis-suite
          - redis-suite --shards
          - faults
          - faults --seconds 25 --only /register
          - broken-link
          - redis-failover
          - redis-partition
          - scaling
          - growth
          - jobs
          - healing
          - neighbor
          - split-speed
          - instructions
          - saga-timers
          - saga-timers --backlog
          - shop
          - soak --minutes 60
          - teams programs
          - teams flood
          - teams idle
          - upgrade
          - doc-commands
    runs-on: ubuntu-24.04
    # The tests install Debian packages, and create network namespaces.
    container:
      image: rust:1.90-bookworm
      options: --privileged --init
    timeout-minutes: 300
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component clippy,rustfmt
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - run: apt-get update && apt-get install -y --no-install-recommends etcd-client iproute2 nftables nodejs postgresql redis-server
      - run: cargo xtask ${{ matrix.command }}
      - if: failure() && matrix.command == 'fuzz'
        uses: actions/upload-artifact@v6
        with:
          name: fuzz
          path: |
            target/fuzz/*-crash-*
            target/fuzz/*-oom-*
            target/fuzz/*-timeout-*
