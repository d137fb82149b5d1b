//! Feeds the decoder `oidc_token` of `tests/fuzz`.

#![no_main]

tollgate_libfuzzer::fuzz!("oidc_token");
