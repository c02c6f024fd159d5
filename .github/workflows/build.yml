# Tests every change, builds the packages, and drafts a release for a version tag. See docs/releases.md.
name: Build

on:
  pull_request:
  push:
    branches: [main]
    tags: ["v*"]

permissions:
  contents: read

concurrency:
  group: ${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

env:
  RUSTUP_TOOLCHAIN: 1.95.0
  CARGO_INCREMENTAL: 0

jobs:
  test:
    strategy:
      fail-fast: false
      matrix:
        include:
          - { runner: ubuntu-24.04, arguments: "" }
          # Some tools of the cluster tests exist only for x86-64.
          - { runner: ubuntu-24.04-arm, arguments: --quick }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component clippy,rustfmt
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: ${{ runner.temp }}/bin/micromamba
      - name: Test
        run: |
          sudo --preserve-env env "HOME=$HOME" "PATH=$RUNNER_TEMP/bin:$PATH" \
            cargo xtask test ${{ matrix.arguments }}
      - name: Check advisories
        if: matrix.arguments == ''
        run: sudo --preserve-env env "HOME=$HOME" "PATH=$PWD/target/tools:$PATH" cargo deny check advisories
      - uses: actions/upload-artifact@v4
        if: ${{ !cancelled() }}
        with:
          name: test-times-${{ matrix.runner }}
          path: target/nextest/*/junit.xml

  package:
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    # A binary needs the glibc symbols of the system that links it, so this is older than the runner.
    container: rust:1.95.0-bookworm
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      # The checkout belongs to another user, and git would not name its commit.
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: cargo xtask dist
      - name: Check the package
        run: |
          apt-get update
          apt-get install --yes --no-install-recommends ./target/dist/*.deb
          kubus --version | grep -F "$(git rev-parse --short=12 HEAD)"
          dpkg-deb --field target/dist/*.deb Depends | grep -F 'libc6 (>= 2.34)'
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
