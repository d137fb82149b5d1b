//! libFuzzer entry point for the `kafka_avro_schema` target in `tests/fuzz`.

#![no_main]

tollgate_libfuzzer::fuzz!("kafka_avro_schema");
