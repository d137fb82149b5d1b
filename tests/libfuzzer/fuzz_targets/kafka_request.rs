//! libFuzzer entry point for the `kafka_request` target in `tests/fuzz`.

#![no_main]

tollgate_libfuzzer::fuzz!("kafka_request");
