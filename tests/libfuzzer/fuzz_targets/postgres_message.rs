//! Feeds the decoder `postgres_message` of `tests/fuzz`.

#![no_main]

tollgate_libfuzzer::fuzz!("postgres_message");
