//! libFuzzer entry point for the `config_text` target in `tests/fuzz`.

#![no_main]

tollgate_libfuzzer::fuzz!("config_text");
