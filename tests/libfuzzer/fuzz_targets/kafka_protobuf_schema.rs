//! libFuzzer entry point for the `kafka_protobuf_schema` target in `tests/fuzz`.

#![no_main]

tollgate_libfuzzer::fuzz!("kafka_protobuf_schema");
