name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  packages:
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
      - run: cargo xtask tools
      - run: cargo xtask release
      - run: "cargo xtask nightly packages:: golden::releases cluster::upgrade"
        env:
          RELEASE_PACKAGES: target/packages
      - uses: actions/upload-artifact@v4
        with:
          name: packages
          path: target/packages
          if-no-files-found: error
