//! libFuzzer entry point for the `volt_response` target in `tests/fuzz`.

#![no_main]

tollgate_libfuzzer::fuzz!("volt_response");
