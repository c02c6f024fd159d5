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
