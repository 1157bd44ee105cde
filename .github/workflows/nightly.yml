# Runs each shard in a job of its own, and checks the locked crates for security advisories.
name: nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  list:
    runs-on: ubuntu-24.04
    outputs:
      shards: ${{ steps.list.outputs.shards }}
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - id: list
        shell: bash
        run: ./x test --list-shards | jq --null-input --raw-input --raw-output '"shards=\([inputs])"' >>"$GITHUB_OUTPUT"

  shard:
    needs: list
    strategy:
      fail-fast: false
      matrix:
        shard: ${{ fromJSON(needs.list.outputs.shards) }}
    uses: ./.github/workflows/x.yml
    with:
      arguments: test --shard ${{ matrix.shard }}
      cache: python

  advisories:
    uses: ./.github/workflows/x.yml
    with:
      arguments: deny check advisories
      cache: lint
