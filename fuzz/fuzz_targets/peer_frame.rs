//! Feeds the decoder `peer_frame` of `tests/fuzz/decoders`.

#![no_main]

tollgate_fuzz::fuzz!("peer_frame");
