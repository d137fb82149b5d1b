//! libFuzzer entry point for the `csv_lines` target in `tests/fuzz`.

#![no_main]

tollgate_libfuzzer::fuzz!("csv_lines");
