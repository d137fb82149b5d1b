//! libFuzzer entry point for the `postgres_value` target in `tests/fuzz`.

#![no_main]

tollgate_libfuzzer::fuzz!("postgres_value");
