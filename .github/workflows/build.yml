# Tests every change, builds the packages, and drafts a tagged release; see docs/internals/releases.md. The slowest
# tests run every night instead, or on request.
name: Build

on:
  pull_request:
  push:
    branches: [main]
    tags: ["v*"]
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

env:
  RUSTUP_TOOLCHAIN: 1.100.1
  CARGO_INCREMENTAL: 0

jobs:
  test:
    if: github.event_name == 'pull_request' || github.event_name == 'push'
    strategy:
      fail-fast: false
      matrix:
        include:
          - { runner: ubuntu-24.04, command: .ci/run }
          # Some tools of the cluster tests exist only for x86-64.
          - { runner: ubuntu-24.04-arm, command: cargo xtask test --quick }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: ./.github/actions/prepare
      - name: Test
        run: sudo --preserve-env env "HOME=$HOME" "PATH=$RUNNER_TEMP/bin:$PATH" ${{ matrix.command }}
      - name: Check advisories
        if: matrix.command == '.ci/run'
        run: sudo --preserve-env env "HOME=$HOME" "PATH=$PWD/target/tools:$PATH" cargo deny check advisories
      - name: Let the caches read what root wrote
        if: ${{ !cancelled() }}
        run: sudo chown -R "$USER" target "$HOME/.cargo"
      - uses: actions/upload-artifact@v4
        if: ${{ !cancelled() }}
        with:
          name: test-times-${{ matrix.runner }}
          path: target/nextest/*/*.xml

  nightly:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    strategy:
      fail-fast: false
      matrix:
        arguments: [test --all, test --ecosystem, compat, fuzz]
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
          # The last release is built from the history.
          fetch-depth: 0
      - uses: ./.github/actions/prepare
      - name: Test
        run: sudo --preserve-env env "HOME=$HOME" "PATH=$RUNNER_TEMP/bin:$PATH" cargo xtask ${{ matrix.arguments }}
      - name: Let the caches read what root wrote
        if: ${{ !cancelled() }}
        run: sudo chown -R "$USER" target "$HOME/.cargo"
      - uses: actions/upload-artifact@v4
        if: ${{ !cancelled() }}
        with:
          name: test-times-nightly-${{ strategy.job-index }}
          path: target/nextest/*/*.xml

  package:
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    # A binary needs the glibc symbols of the system that links it, so this is older than the runner.
    container: rust:1.100.1-bookworm
    timeout-minutes: 180
    env:
      # Releases are optimized, and so is the nightly build, so that a broken training shows before a release.
      OPTIMIZED: ${{ github.ref_type == 'tag' || github.event_name == 'schedule' || github.event_name == 'workflow_dispatch' }}
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      # The checkout belongs to another user, and git would not name its commit.
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - if: env.OPTIMIZED == 'true'
        run: rustup component add llvm-tools && cargo xtask dist
      - if: env.OPTIMIZED == 'false'
        run: cargo xtask dist --quick
      - name: Check the package
        run: |
          apt-get update
          apt-get install --yes --no-install-recommends ./target/dist/*.deb
          kubus --version | grep -F "$(git rev-parse --short=12 HEAD)"
          dpkg-deb --field target/dist/*.deb Depends | grep -F 'libc6 (>= 2.34)'
          kubus-restic version
          kubus up --runtime sim
          kubus down --purge
      - name: Check that the tag is the version
        if: github.ref_type == 'tag'
        run: test "v$(dpkg-deb --field target/dist/*.deb Version)" = "$GITHUB_REF_NAME"
      - uses: actions/upload-artifact@v4
        with:
          name: packages-${{ matrix.runner }}
          path: |
            target/dist/*.deb
            target/dist/*.tar.gz

  release:
    if: github.ref_type == 'tag'
    needs: [test, package]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v4
        with:
          pattern: packages-*
          merge-multiple: true
          path: packages
      - name: Draft the release
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          awk -v version="${GITHUB_REF_NAME#v}" '/^## / { is_ours = $2 == version; next } is_ours' CHANGELOG.md >notes.md
          test -s notes.md
          (cd packages && sha256sum -- *.deb *.tar.gz >SHA256SUMS)
          gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes-file notes.md packages/*
