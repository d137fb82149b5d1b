//! libFuzzer entry point for the `rule_pack` target in `tests/fuzz`.

#![no_main]

tollgate_libfuzzer::fuzz!("rule_pack");
