//! libFuzzer entry point for the `store_sections` target in `tests/fuzz`.

#![no_main]

tollgate_libfuzzer::fuzz!("store_sections");
