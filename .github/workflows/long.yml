# Runs each check of `.ci/long` in a job of its own. They start without a cache, as a new user does.
name: long

on:
  schedule:
    - cron: "17 2 * * 0"
  workflow_dispatch:

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  list:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      checks: ${{ steps.list.outputs.checks }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      # Debian has no package of Fluent Bit.
      - id: list
        run: |
          checks=$(.ci/long --list | jq --raw-input --null-input --compact-output '[inputs] - ["fluent-bit"]')
          echo "checks=$checks" >> "$GITHUB_OUTPUT"

  check:
    needs: list
    strategy:
      fail-fast: false
      max-parallel: 8
      matrix:
        check: ${{ fromJSON(needs.list.outputs.checks) }}
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    # Several checks need root on Debian, and create namespaces and containers.
    container:
      image: rust:1.95-bookworm
      options: --privileged --init
    env:
      CARGO_INCREMENTAL: 0
      CHECK: ${{ matrix.check }}
    steps:
      - uses: actions/checkout@v5
        with:
          # Some checks unpack earlier releases.
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-node@v4
        with:
          node-version: 22
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - name: Install what .ci/install leaves to the machine
        run: |
          git config --global --add safe.directory '*'
          rustup component add clippy rustfmt
          rustup target add wasm32-unknown-unknown
          apt-get -qq update
          apt-get -qq install --yes --no-install-recommends \
            default-jre-headless iproute2 jq postgresql python3-venv redis-server
      - name: Fetch the advisories
        if: matrix.check == 'advisories'
        run: |
          git clone --depth 1 https://github.com/rustsec/advisory-db "$RUNNER_TEMP/advisory-db"
          echo "CANDOR_ADVISORY_DB=$RUNNER_TEMP/advisory-db" >> "$GITHUB_ENV"
      - run: .ci/long "$CHECK"
