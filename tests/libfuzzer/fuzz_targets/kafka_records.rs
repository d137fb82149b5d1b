//! Feeds the decoder `kafka_records` of `tests/fuzz`.

#![no_main]

tollgate_libfuzzer::fuzz!("kafka_records");
