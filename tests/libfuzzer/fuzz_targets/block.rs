//! libFuzzer entry point for the `block` target in `tests/fuzz`.

#![no_main]

tollgate_libfuzzer::fuzz!("block");
