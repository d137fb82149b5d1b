//! libFuzzer entry point for the `traceparent` target in `tests/fuzz`.

#![no_main]

tollgate_libfuzzer::fuzz!("traceparent");
