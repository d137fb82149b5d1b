//! Feeds the decoder `traceparent` of `tests/fuzz/decoders`.

#![no_main]

tollgate_fuzz::fuzz!("traceparent");
