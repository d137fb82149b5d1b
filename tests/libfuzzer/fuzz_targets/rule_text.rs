//! libFuzzer entry point for the `rule_text` target in `tests/fuzz`.

#![no_main]

tollgate_libfuzzer::fuzz!("rule_text");
