//! libFuzzer entry point for the `iso20022_message` target in `tests/fuzz`.

#![no_main]

tollgate_libfuzzer::fuzz!("iso20022_message");
