//! Feeds the decoder `volt_response` of `tests/fuzz`.

#![no_main]

tollgate_libfuzzer::fuzz!("volt_response");
