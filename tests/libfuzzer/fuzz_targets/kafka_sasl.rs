//! Feeds the decoder `kafka_sasl` of `tests/fuzz`.

#![no_main]

tollgate_libfuzzer::fuzz!("kafka_sasl");
