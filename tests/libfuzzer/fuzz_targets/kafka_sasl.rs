//! libFuzzer entry point for the `kafka_sasl` target in `tests/fuzz`.

#![no_main]

tollgate_libfuzzer::fuzz!("kafka_sasl");
