//! Feeds the decoder `http_body` of `tests/fuzz`.

#![no_main]

tollgate_libfuzzer::fuzz!("http_body");
