//! Feeds the decoder `iso8583_message` of `tests/fuzz`.

#![no_main]

tollgate_libfuzzer::fuzz!("iso8583_message");
