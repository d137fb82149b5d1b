name: Set up
description: Installs the toolchains and micromamba in a Debian container. `cargo xtask` installs the rest.
runs:
  using: composite
  steps:
    # The checkout belongs to another user than the container's, and xtask reads its tags and commit time.
    - run: git config --global --add safe.directory '*'
      shell: bash
    - uses: dtolnay/rust-toolchain@master
      with:
        # The `rust-version` of Cargo.toml. Newer versions of Clippy add lints.
        toolchain: "1.100"
        components: clippy, rustfmt
    - uses: Swatinem/rust-cache@v2
    - uses: mamba-org/setup-micromamba@v2
      with:
        init-shell: none
    # Debian's versions of the remaining toolchains are too old.
    - name: Install GCC and Python
      run: |
        create() { micromamba create --quiet --yes --channel conda-forge --prefix "$@"; }
        create /opt/python "python=$(cat .python-version)"
        ln -s /opt/python/bin/python3 /usr/local/bin/

        # The packages must use Debian's libraries, so only C++ test programs get GCC's library path.
        create /opt/gcc gcc_impl_linux-64=16 gxx_impl_linux-64=16
        sed -i 's/%{!static:-rpath [^}]*}//' /opt/gcc/lib/gcc/*/*/specs
        wrap() {
          debian='--sysroot=/ -idirafter /usr/include/x86_64-linux-gnu -B/usr/lib/x86_64-linux-gnu'
          compiler=/opt/gcc/bin/x86_64-conda-linux-gnu-$1
          printf '#!/bin/sh\nexec %s "$@"\n' "$compiler $debian $2" >"/usr/local/bin/$1"
          chmod +x "/usr/local/bin/$1"
        }
        for program in cc gcc; do wrap $program ''; done
        for program in c++ g++; do wrap $program -Wl,-rpath,/opt/gcc/lib; done
      shell: bash
    - uses: actions/setup-java@v5
      with:
        distribution: temurin
        java-version: 25
    - uses: stCarolas/setup-maven@v5
      with:
        maven-version: 3.10.3
    - uses: actions/setup-node@v4
      with:
        node-version: 26
    - uses: actions/setup-go@v5
      with:
        go-version: "1.27"
        cache: false
