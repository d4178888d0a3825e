# Checks each change: everything on Linux, and on macOS that the program builds and works.
name: ci
on:
  push:
    branches: [main]
  pull_request:
permissions:
  contents: read
concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: true
env:
  RUSTUP_TOOLCHAIN: "1.100"

jobs:
  linux:
    runs-on: ubuntu-24.04
    # The tests install Debian packages, and create network namespaces.
    container:
      image: rust:1.100-bookworm
      options: --privileged --init
    timeout-minutes: 90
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
      - run: .ci/run

  macos:
    runs-on: macos-15
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v6
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - run: cargo build --locked --package quorate-cli
      - name: Write to a cluster, restart it, and read
        run: |
          export PATH="$PWD/target/debug:$PATH"
          cd "$RUNNER_TEMP"
          quorate up &
          quorate kv put greeting hello --timeout 60s
          kill $! && wait
          quorate up &
          test "$(quorate kv get greeting --timeout 60s)" = hello
          kill $! && wait
      - run: target/debug/quorate sim --seeds 0..100
