//! libFuzzer entry point for the `kafka_csv_record` target in `tests/fuzz`.

#![no_main]

tollgate_libfuzzer::fuzz!("kafka_csv_record");
