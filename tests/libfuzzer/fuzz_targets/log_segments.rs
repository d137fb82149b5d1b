//! Feeds the decoder `log_segments` of `tests/fuzz`.

#![no_main]

tollgate_libfuzzer::fuzz!("log_segments");
