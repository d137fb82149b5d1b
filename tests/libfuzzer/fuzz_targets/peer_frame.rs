//! Feeds the decoder `peer_frame` of `tests/fuzz`.

#![no_main]

tollgate_libfuzzer::fuzz!("peer_frame");
