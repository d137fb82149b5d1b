//! Feeds the decoder `iso8583_message` of `tests/fuzz/decoders`.

#![no_main]

tollgate_fuzz::fuzz!("iso8583_message");
