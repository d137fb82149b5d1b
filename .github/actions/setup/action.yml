name: Set up
description: Installs Rust and micromamba in a Debian container. `cargo xtask` installs everything else.
runs:
  using: composite
  steps:
    # The checkout belongs to another user than the container's, and xtask reads its tags and commit time.
    - run: git config --global --add safe.directory '*'
      shell: bash
    - uses: dtolnay/rust-toolchain@master
      with:
        # The `rust-version` of Cargo.toml. Newer versions of Clippy add lints.
        toolchain: "1.95"
        components: clippy, rustfmt
    - uses: Swatinem/rust-cache@v2
    - uses: mamba-org/setup-micromamba@v2
      with:
        init-shell: none
    # Debian's versions of Node.js and Go are too old for the test clients.
    - uses: actions/setup-node@v4
      with:
        node-version: 20
    - uses: actions/setup-go@v5
      with:
        go-version: stable
        cache: false
