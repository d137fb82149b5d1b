//! libFuzzer entry point for the `peer_frame` target in `tests/fuzz`.

#![no_main]

tollgate_libfuzzer::fuzz!("peer_frame");
