//! libFuzzer entry point for the `raft_message` target in `tests/fuzz`.

#![no_main]

tollgate_libfuzzer::fuzz!("raft_message");
