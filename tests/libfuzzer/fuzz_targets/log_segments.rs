//! libFuzzer entry point for the `log_segments` target in `tests/fuzz`.

#![no_main]

tollgate_libfuzzer::fuzz!("log_segments");
