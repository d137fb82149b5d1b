//! Fuzz target for OIDC token verification. The input is a token, optionally preceded by a line with the
//! provider's key set.

use crate::{Decoder, outcome_of, text};
use tollgate_node::security::token::{self, ExpectedClaims, KeySet};

/// This key set and `TOKEN` were generated with the Node.js `crypto` module.
const KEYS: &str = r#"{"keys":[{"kty":"EC","x":"QpLtoE2uKwDYIUuLD_4Vumed9AL6GrXxN_oCGn1rAMQ","y":"RUMu_NUngTmfP4NGXlMpmTkRevl8zPV7vBXIlR0g2dY","crv":"P-256"}]}"#;
const TOKEN: &str = "eyJhbGciOiJFUzI1NiJ9.eyJpc3MiOiJpIiwiYXVkIjpbImEiXSwiZXhwIjoxMDAwMDAwMDAwMDB9.l76JxRTd3EwoEibSn4pw9rPV76mLwNkP3SjqJmkT562UuIkJ-Yw8RratHc0_epFKFO5VBWsuzv0Xhm2upjNEnA";

pub(super) const OIDC_TOKEN: Decoder = Decoder {
    name: "oidc_token",
    target: |bytes| {
        let text = text(bytes);
        let (keys, token) = text.split_once('\n').unwrap_or((KEYS, &text));
        let keys: KeySet = serde_json::from_str(keys).unwrap_or_default();
        let claims = token::verify(token, &keys, ExpectedClaims { issuer: "i", audiences: &["a"] });
        assert!(claims.is_err() || token == TOKEN, "a modified token passed verification");
        outcome_of(claims)
    },
    seeds: || vec![TOKEN.into(), format!("{KEYS}\n{TOKEN}").into()],
    dictionary: &[
        b".",
        b"\"RSA\"",
        b"\"n\":",
        b"\"kid\":",
        b"eyJhbGciOiJSUzI1NiJ9",
        b"eyJhbGciOiJub25lIn0",
        b"e30",
    ],
    memory_base_bytes: 64 << 10,
    memory_per_input_byte: 128,
};
