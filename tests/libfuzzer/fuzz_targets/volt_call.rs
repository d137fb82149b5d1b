//! Feeds the decoder `volt_call` of `tests/fuzz`.

#![no_main]

tollgate_libfuzzer::fuzz!("volt_call");
