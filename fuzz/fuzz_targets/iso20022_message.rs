//! Feeds the decoder `iso20022_message` of `tests/fuzz/decoders`.

#![no_main]

tollgate_fuzz::fuzz!("iso20022_message");
