name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  xtask:
    strategy:
      fail-fast: false
      matrix:
        command: [nightly, simulate, deny]
    runs-on: ubuntu-latest
    container:
      image: buildpack-deps:bookworm
      options: --init --privileged
    timeout-minutes: 300
    steps:
      - uses: actions/checkout@v4
        with:
          # The upgrade test builds the previous release from its tag.
          fetch-depth: 0
      - uses: ./.github/actions/setup
      - run: cargo xtask ${{ matrix.command }}
