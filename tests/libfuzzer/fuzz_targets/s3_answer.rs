//! Feeds the decoder `s3_answer` of `tests/fuzz`.

#![no_main]

tollgate_libfuzzer::fuzz!("s3_answer");
