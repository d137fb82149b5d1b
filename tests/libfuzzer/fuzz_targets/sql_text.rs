//! libFuzzer entry point for the `sql_text` target in `tests/fuzz`.

#![no_main]

tollgate_libfuzzer::fuzz!("sql_text");
