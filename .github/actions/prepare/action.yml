name: Prepare a test job
description: Installs Rust and micromamba, and restores the caches

runs:
  using: composite
  steps:
    - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component clippy,rustfmt
      shell: bash
    - uses: mamba-org/setup-micromamba@v2
      with:
        micromamba-binary-path: ${{ runner.temp }}/bin/micromamba
    - uses: Swatinem/rust-cache@v2
      with:
        shared-key: test
        cache-on-failure: true
    # Caches are saved in reverse order, so this one is saved before rust-cache prunes target/.
    - uses: actions/cache@v4
      with:
        key: compat-${{ runner.arch }}-${{ env.RUSTUP_TOOLCHAIN }}-${{ github.job }}-${{ hashFiles('xtask/src/compat/*', 'xtask/src/tools/install.rs') }}
        path: |
          target/tools/cargo-semver-checks
          target/compat/*/api-*
