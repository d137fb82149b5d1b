//! Feeds the decoder `kafka_json_record` of `tests/fuzz`.

#![no_main]

tollgate_libfuzzer::fuzz!("kafka_json_record");
