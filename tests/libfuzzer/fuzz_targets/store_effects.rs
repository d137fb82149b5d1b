//! Feeds the decoder `store_effects` of `tests/fuzz`.

#![no_main]

tollgate_libfuzzer::fuzz!("store_effects");
