# Runs one `./x` command for the other workflows, as root on Debian 12, like the machine that the project is tested on.
name: x

on:
  workflow_call:
    inputs:
      arguments:
        description: The arguments of ./x
        type: string
        required: true
      cache:
        description: The name of the cache of tools and compiled dependencies to start from
        type: string
        required: true
      save-cache:
        description: Whether to save that cache. Only one job should save each cache
        type: boolean
        default: false

permissions:
  contents: read

jobs:
  x:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    container:
      image: rust:1.100.1-bookworm
      # The tests mount file systems, create network namespaces and leave orphans for the init process.
      options: --privileged --init
      # A test cannot put an overlay on the container's own overlay file system.
      volumes: [/cache, /tmp]
    env:
      CARGO_HOME: /cache/cargo
      CARGO_INCREMENTAL: "0"
      XDG_CACHE_HOME: /cache
      # The checkout belongs to the runner's user, so git would refuse to read it as root.
      GIT_CONFIG_COUNT: "1"
      GIT_CONFIG_KEY_0: safe.directory
      GIT_CONFIG_VALUE_0: "*"
    steps:
      - uses: actions/checkout@v7
        with:
          # The upgrade tests build earlier releases from the history.
          fetch-depth: 0
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - uses: actions/setup-go@v7
        with:
          go-version-file: tests/python/s3/sdks/go/go.mod
          cache: false
      - uses: actions/cache/restore@v6
        id: restore
        with:
          path: /cache
          key: ${{ inputs.cache }}-${{ hashFiles('Cargo.lock', 'x', 'tools/*', 'tests/python/requirements.txt') }}
          restore-keys: ${{ inputs.cache }}-
      - run: ./x ${{ inputs.arguments }}
      - uses: actions/cache/save@v6
        if: inputs.save-cache && steps.restore.outputs.cache-hit != 'true'
        with:
          path: /cache
          key: ${{ steps.restore.outputs.cache-primary-key }}
