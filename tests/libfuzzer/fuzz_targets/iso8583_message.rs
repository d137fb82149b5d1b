//! libFuzzer entry point for the `iso8583_message` target in `tests/fuzz`.

#![no_main]

tollgate_libfuzzer::fuzz!("iso8583_message");
