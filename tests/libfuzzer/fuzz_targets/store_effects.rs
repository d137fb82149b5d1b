//! libFuzzer entry point for the `store_effects` target in `tests/fuzz`.

#![no_main]

tollgate_libfuzzer::fuzz!("store_effects");
