# Builds the packages for both architectures. For a version tag, it attaches them to a draft release.
name: release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  package:
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 180
    env:
      RUSTUP_TOOLCHAIN: 1.100.1
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      # With micromamba on PATH, ./x builds for glibc 2.28.
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - name: Install the system packages
        run: |
          sudo apt-get update
          sudo apt-get install -y --no-install-recommends \
            default-jdk-headless dpkg-dev g++ libclang-dev make maven protobuf-compiler python3-venv
      - run: ./x package --out "$RUNNER_TEMP/packages"
      - name: Install the wheels, and run them
        working-directory: ${{ runner.temp }}
        run: |
          micromamba create --yes --prefix "$PWD/env" --override-channels --channel conda-forge python=3.15 pip
          env/bin/pip install packages/*.whl
          env/bin/goosefs version
          env/bin/python -c 'import goosefs_io'
      - uses: actions/upload-artifact@v7
        with:
          name: ${{ matrix.runner }}
          path: ${{ runner.temp }}/packages
          if-no-files-found: error

  draft:
    if: github.ref_type == 'tag'
    needs: package
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          path: artifacts
      - name: Create the draft
        env:
          GH_REPO: ${{ github.repository }}
          GH_TOKEN: ${{ github.token }}
        # Both architectures build the same chart, so one copy replaces the other.
        run: |
          mkdir packages
          for directory in artifacts/*; do cp "$directory"/* packages; done
          cd packages
          sha256sum -- goosefs* >SHA256SUMS
          gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes "See CHANGELOG.md." -- *
