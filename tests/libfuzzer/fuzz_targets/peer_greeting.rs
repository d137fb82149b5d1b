//! Feeds the decoder `peer_greeting` of `tests/fuzz`.

#![no_main]

tollgate_libfuzzer::fuzz!("peer_greeting");
