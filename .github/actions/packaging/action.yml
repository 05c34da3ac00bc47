# This action has not run on a forge.
name: Packaging
description: Installs what the scripts in server/packaging need.

runs:
  using: composite
  steps:
    - uses: ./.github/actions/rust
    - shell: bash
      run: |
        . server/packaging/common.sh
        sudo apt-get update
        sudo apt-get install --yes --no-install-recommends help2man musl-tools $llvm_libc
        rustup target add "$triple"
