//! Feeds the decoder `procedure_call` of `tests/fuzz`.

#![no_main]

tollgate_libfuzzer::fuzz!("procedure_call");
