//! Feeds the decoder `volt_frames` of `tests/fuzz`.

#![no_main]

tollgate_libfuzzer::fuzz!("volt_frames");
