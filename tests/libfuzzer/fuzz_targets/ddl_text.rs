//! libFuzzer entry point for the `ddl_text` target in `tests/fuzz`.

#![no_main]

tollgate_libfuzzer::fuzz!("ddl_text");
