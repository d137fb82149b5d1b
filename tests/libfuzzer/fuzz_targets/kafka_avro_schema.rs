//! Feeds the decoder `kafka_avro_schema` of `tests/fuzz`.

#![no_main]

tollgate_libfuzzer::fuzz!("kafka_avro_schema");
