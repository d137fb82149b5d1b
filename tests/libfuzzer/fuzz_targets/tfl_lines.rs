//! Feeds the decoder `tfl_lines` of `tests/fuzz`.

#![no_main]

tollgate_libfuzzer::fuzz!("tfl_lines");
