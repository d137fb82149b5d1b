name: CI

on:
  pull_request:
  push:
    branches: [main]

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: true

permissions:
  contents: read

jobs:
  xtask:
    strategy:
      fail-fast: false
      matrix:
        command: [check, test, compat]
    runs-on: ubuntu-latest
    container:
      image: buildpack-deps:bookworm
      options: --init --privileged
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
      - uses: ./.github/actions/setup
      - run: cargo xtask ${{ matrix.command }}
