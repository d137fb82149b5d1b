//! libFuzzer entry point for the `snapshot_file` target in `tests/fuzz`.

#![no_main]

tollgate_libfuzzer::fuzz!("snapshot_file");
