//! Feeds the decoder `kafka_group_state` of `tests/fuzz`.

#![no_main]

tollgate_libfuzzer::fuzz!("kafka_group_state");
