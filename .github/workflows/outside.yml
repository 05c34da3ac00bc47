# The third tier of tests, a job for each part: tests/run --outside.
# Checked with actionlint; this workflow has not run on a forge.
name: Outside

on:
  schedule:
    - cron: "23 3 * * *"
  workflow_dispatch:
  workflow_call:

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  parts:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      names: ${{ steps.list.outputs.names }}
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - id: list
        run: echo "names=$(tests/run --outside --list | jq -Rnc '[inputs]')" >>"$GITHUB_OUTPUT"

  part:
    needs: parts
    strategy:
      fail-fast: false
      matrix:
        name: ${{ fromJSON(needs.parts.outputs.names) }}
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v6
        with:
          # The part `upgrade` builds an earlier release.
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/rust
      - uses: ./.github/actions/outside
      - run: tests/run --outside "$PART"
        env:
          PART: ${{ matrix.name }}
