//! libFuzzer entry point for the `peer_greeting` target in `tests/fuzz`.

#![no_main]

tollgate_libfuzzer::fuzz!("peer_greeting");
