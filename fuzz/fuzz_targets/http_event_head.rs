//! Feeds the decoder `http_event_head` of `tests/fuzz/decoders`.

#![no_main]

tollgate_fuzz::fuzz!("http_event_head");
