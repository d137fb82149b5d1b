//! libFuzzer entry point for the `volt_login` target in `tests/fuzz`.

#![no_main]

tollgate_libfuzzer::fuzz!("volt_login");
