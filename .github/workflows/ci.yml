# The first tier of tests and the linters (.ci/run), beside the slower tests (.ci/deep).
# Checked with actionlint; this workflow has not run on a forge.
name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_dispatch:
  workflow_call:

permissions:
  contents: read

# A push to a pull request cancels its earlier run. Every other run is a group of its own.
concurrency:
  group: ci-${{ github.event.pull_request.number || github.run_id }}
  cancel-in-progress: true

defaults:
  run:
    shell: bash

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    strategy:
      fail-fast: false
      matrix:
        script: [run, deep]
    env:
      SCRIPT: ${{ matrix.script }}
    steps:
      - uses: actions/checkout@v6
        with:
          # .ci/lint tells old files from new ones by the history.
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/rust
      - run: rustup component add clippy rustfmt
      - uses: ./.github/actions/outside
      # Only 14 GB are promised, for the build and for the preallocated logs of many members.
      - name: Free disk space
        if: runner.environment == 'github-hosted'
        run: |
          sudo rm -rf /usr/local/lib/android /usr/share/dotnet
          df -h . /tmp /dev/shm
      - name: Test and lint
        # Less than the job's limit, so that a test that hangs leaves its logs.
        timeout-minutes: 75
        run: |
          ulimit -Sn "$(ulimit -Hn)"
          ".ci/$SCRIPT"
      - name: Keep the manual's site
        if: matrix.script == 'run'
        uses: actions/upload-artifact@v7
        with:
          name: manual-${{ github.run_attempt }}
          path: target/manual/site
          retention-days: 7
      - name: Keep the logs of failed tests
        if: failure()
        uses: actions/upload-artifact@v7
        with:
          name: logs-${{ matrix.script }}-${{ github.run_attempt }}
          path: |
            /tmp/quoin-*/*.log
            target/faults-kept
          if-no-files-found: ignore
          retention-days: 7
