//! Feeds the decoder `iso20022_message` of `tests/fuzz`.

#![no_main]

tollgate_libfuzzer::fuzz!("iso20022_message");
