//! Feeds the decoder `rule_text` of `tests/fuzz`.

#![no_main]

tollgate_libfuzzer::fuzz!("rule_text");
