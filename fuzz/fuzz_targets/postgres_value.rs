//! Feeds the decoder `postgres_value` of `tests/fuzz/decoders`.

#![no_main]

tollgate_fuzz::fuzz!("postgres_value");
