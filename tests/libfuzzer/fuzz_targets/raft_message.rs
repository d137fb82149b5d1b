//! Feeds the decoder `raft_message` of `tests/fuzz`.

#![no_main]

tollgate_libfuzzer::fuzz!("raft_message");
