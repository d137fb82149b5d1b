//! Feeds the decoder `value_text` of `tests/fuzz`.

#![no_main]

tollgate_libfuzzer::fuzz!("value_text");
