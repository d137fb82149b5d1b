//! Feeds the decoder `block` of `tests/fuzz`.

#![no_main]

tollgate_libfuzzer::fuzz!("block");
