//! libFuzzer entry point for the `value_text` target in `tests/fuzz`.

#![no_main]

tollgate_libfuzzer::fuzz!("value_text");
