//! libFuzzer entry point for the `http_body` target in `tests/fuzz`.

#![no_main]

tollgate_libfuzzer::fuzz!("http_body");
