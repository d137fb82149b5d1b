//! Feeds the decoder `round` of `tests/fuzz`.

#![no_main]

tollgate_libfuzzer::fuzz!("round");
