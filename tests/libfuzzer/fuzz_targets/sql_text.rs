//! Feeds the decoder `sql_text` of `tests/fuzz`.

#![no_main]

tollgate_libfuzzer::fuzz!("sql_text");
