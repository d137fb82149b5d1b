//! Feeds the decoder `s3_answer` of `tests/fuzz/decoders`.

#![no_main]

tollgate_fuzz::fuzz!("s3_answer");
