//! libFuzzer entry point for the `round` target in `tests/fuzz`.

#![no_main]

tollgate_libfuzzer::fuzz!("round");
