//! Feeds the decoder `volt_login` of `tests/fuzz`.

#![no_main]

tollgate_libfuzzer::fuzz!("volt_login");
