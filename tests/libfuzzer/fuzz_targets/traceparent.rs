//! Feeds the decoder `traceparent` of `tests/fuzz`.

#![no_main]

tollgate_libfuzzer::fuzz!("traceparent");
