//! libFuzzer entry point for the `volt_call` target in `tests/fuzz`.

#![no_main]

tollgate_libfuzzer::fuzz!("volt_call");
