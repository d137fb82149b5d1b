//! Feeds the decoder `oidc_token` of `tests/fuzz/decoders`.

#![no_main]

tollgate_fuzz::fuzz!("oidc_token");
