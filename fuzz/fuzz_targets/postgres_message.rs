//! Feeds the decoder `postgres_message` of `tests/fuzz/decoders`.

#![no_main]

tollgate_fuzz::fuzz!("postgres_message");
