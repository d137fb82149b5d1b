//! Feeds the decoder `csv_lines` of `tests/fuzz`.

#![no_main]

tollgate_libfuzzer::fuzz!("csv_lines");
