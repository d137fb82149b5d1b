//! Feeds the decoder `postgres_value` of `tests/fuzz`.

#![no_main]

tollgate_libfuzzer::fuzz!("postgres_value");
