//! libFuzzer entry point for the `procedure_call` target in `tests/fuzz`.

#![no_main]

tollgate_libfuzzer::fuzz!("procedure_call");
