//! libFuzzer entry point for the `backup_text` target in `tests/fuzz`.

#![no_main]

tollgate_libfuzzer::fuzz!("backup_text");
