//! libFuzzer entry point for the `oidc_token` target in `tests/fuzz`.

#![no_main]

tollgate_libfuzzer::fuzz!("oidc_token");
