//! Feeds the decoder `round` of `tests/fuzz/decoders`.

#![no_main]

tollgate_fuzz::fuzz!("round");
