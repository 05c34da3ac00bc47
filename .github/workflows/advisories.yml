# Checks the dependencies against RustSec's advisories and the other rules of deny.toml.
# Checked with actionlint; this workflow has not run on a forge.
name: Advisories

on:
  schedule:
    - cron: "23 5 * * *"
  push:
    branches: [main]
    paths: [Cargo.lock, "**/Cargo.toml", deny.toml, .github/**]
  pull_request:
    paths: [Cargo.lock, "**/Cargo.toml", deny.toml, .github/**]
  workflow_dispatch:
  workflow_call:

permissions:
  contents: read

jobs:
  deny:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: ./.github/actions/rust
      - run: cargo install --locked cargo-deny@0.22.3
      - run: cargo deny --locked check
