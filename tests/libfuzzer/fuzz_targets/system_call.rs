//! Feeds the decoder `system_call` of `tests/fuzz`.

#![no_main]

tollgate_libfuzzer::fuzz!("system_call");
