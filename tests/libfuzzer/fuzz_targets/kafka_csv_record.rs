//! Feeds the decoder `kafka_csv_record` of `tests/fuzz`.

#![no_main]

tollgate_libfuzzer::fuzz!("kafka_csv_record");
