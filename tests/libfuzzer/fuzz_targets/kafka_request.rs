//! Feeds the decoder `kafka_request` of `tests/fuzz`.

#![no_main]

tollgate_libfuzzer::fuzz!("kafka_request");
