//! libFuzzer entry point for the `postgres_message` target in `tests/fuzz`.

#![no_main]

tollgate_libfuzzer::fuzz!("postgres_message");
