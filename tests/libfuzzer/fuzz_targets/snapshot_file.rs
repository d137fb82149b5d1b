//! Feeds the decoder `snapshot_file` of `tests/fuzz`.

#![no_main]

tollgate_libfuzzer::fuzz!("snapshot_file");
