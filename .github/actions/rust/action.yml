# This action has not run on a forge.
name: Rust
description: Installs the workspace's rust-version and makes it the default.

runs:
  using: composite
  steps:
    # Not `stable`: a newer clippy would fail a commit that passed the day before.
    - shell: bash
      run: |
        . server/packaging/common.sh
        rust=$(workspace_value rust-version)
        rustup toolchain install "$rust" --profile minimal --no-self-update
        rustup default "$rust"
