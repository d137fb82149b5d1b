//! libFuzzer entry point for the `kafka_json_schema` target in `tests/fuzz`.

#![no_main]

tollgate_libfuzzer::fuzz!("kafka_json_schema");
