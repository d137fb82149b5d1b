//! libFuzzer entry point for the `system_call` target in `tests/fuzz`.

#![no_main]

tollgate_libfuzzer::fuzz!("system_call");
