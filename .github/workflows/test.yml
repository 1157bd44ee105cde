# Runs the lints and the default tests in parallel jobs.
name: test

on:
  pull_request:
  push:
    branches: [main]

permissions:
  contents: read

concurrency:
  group: test-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    name: ${{ matrix.name }}
    strategy:
      fail-fast: false
      matrix:
        include:
          - { name: lint, arguments: lint }
          - { name: python, arguments: test --only python }
          - { name: rust, arguments: test --only rust }
    uses: ./.github/workflows/x.yml
    with:
      arguments: ${{ matrix.arguments }}
      cache: ${{ matrix.name }}
      # Every pull request and the nightly jobs can read a cache of the main branch.
      save-cache: ${{ github.event_name == 'push' }}
