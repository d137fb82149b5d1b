//! libFuzzer entry point for the `volt_frames` target in `tests/fuzz`.

#![no_main]

tollgate_libfuzzer::fuzz!("volt_frames");
