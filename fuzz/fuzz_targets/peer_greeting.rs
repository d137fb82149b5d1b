//! Feeds the decoder `peer_greeting` of `tests/fuzz/decoders`.

#![no_main]

tollgate_fuzz::fuzz!("peer_greeting");
