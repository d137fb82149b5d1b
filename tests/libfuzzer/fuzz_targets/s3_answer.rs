//! libFuzzer entry point for the `s3_answer` target in `tests/fuzz`.

#![no_main]

tollgate_libfuzzer::fuzz!("s3_answer");
