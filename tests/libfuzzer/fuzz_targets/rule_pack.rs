//! Feeds the decoder `rule_pack` of `tests/fuzz`.

#![no_main]

tollgate_libfuzzer::fuzz!("rule_pack");
