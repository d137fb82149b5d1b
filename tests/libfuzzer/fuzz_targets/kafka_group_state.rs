//! libFuzzer entry point for the `kafka_group_state` target in `tests/fuzz`.

#![no_main]

tollgate_libfuzzer::fuzz!("kafka_group_state");
