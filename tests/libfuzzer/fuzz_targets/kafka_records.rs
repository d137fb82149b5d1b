//! libFuzzer entry point for the `kafka_records` target in `tests/fuzz`.

#![no_main]

tollgate_libfuzzer::fuzz!("kafka_records");
