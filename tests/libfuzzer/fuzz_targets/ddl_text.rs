//! Feeds the decoder `ddl_text` of `tests/fuzz`.

#![no_main]

tollgate_libfuzzer::fuzz!("ddl_text");
