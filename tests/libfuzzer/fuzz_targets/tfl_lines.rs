//! libFuzzer entry point for the `tfl_lines` target in `tests/fuzz`.

#![no_main]

tollgate_libfuzzer::fuzz!("tfl_lines");
