//! Feeds the decoder `config_text` of `tests/fuzz`.

#![no_main]

tollgate_libfuzzer::fuzz!("config_text");
