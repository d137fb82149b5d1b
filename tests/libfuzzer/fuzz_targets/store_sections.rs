//! Feeds the decoder `store_sections` of `tests/fuzz`.

#![no_main]

tollgate_libfuzzer::fuzz!("store_sections");
