//! Feeds the decoder `backup_text` of `tests/fuzz`.

#![no_main]

tollgate_libfuzzer::fuzz!("backup_text");
