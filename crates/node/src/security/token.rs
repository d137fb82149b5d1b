//! Signed tokens of OpenID Connect (RFC 7519) and the keys that check them (RFC 7517). Pure. It takes RS256
//! and ES256, and no token chooses how it is checked: the key does.

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use ring::signature::{
    ECDSA_P256_SHA256_FIXED, RSA_PKCS1_2048_8192_SHA256, RsaPublicKeyComponents, UnparsedPublicKey,
};
use serde::Deserialize;
use serde_json::Value as Json;

/// Providers put long lists of groups into them; this is as much as proxies pass on in a header.
const TOKEN_BYTES_MAX: usize = 16 << 10;
/// The provider's clock may differ by so many seconds.
const LEEWAY_S: f64 = 60.0;

/// What a provider publishes at its `jwks_uri`.
#[derive(Default, Deserialize)]
pub struct KeySet {
    keys: Vec<Key>,
}

impl KeySet {
    pub(super) fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Key {
    kid: Option<String>,
    kty: String,
    crv: String,
    n: String,
    e: String,
    x: String,
    y: String,
}

#[derive(Deserialize)]
struct Header {
    alg: String,
    kid: Option<String>,
    crit: Option<Json>,
}

/// The values that a token's claims are validated against.
#[derive(Clone, Copy)]
pub struct ExpectedClaims<'a> {
    pub issuer: &'a str,
    pub audience: &'a str,
    /// The current time, in seconds since the Unix epoch.
    pub now_s: f64,
}

/// Why a token is not taken. No text has anything of the token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    #[error("the token is no signed JWT")]
    Malformed,
    #[error("the token is not signed with RS256 or ES256 by a key of the provider")]
    Signature,
    #[error("the token is of another issuer than security.oidc.issuer")]
    Issuer,
    #[error("the token's audience is not security.oidc.client_id")]
    Audience,
    #[error("the token has expired, or is not valid yet")]
    Time,
}

fn bytes(text: &str) -> Option<Vec<u8>> {
    URL_SAFE_NO_PAD.decode(text).ok()
}

impl Key {
    fn has_signed(&self, algorithm: &str, message: &[u8], signature: &[u8]) -> Option<()> {
        match (algorithm, self.kty.as_str(), self.crv.as_str()) {
            ("RS256", "RSA", _) => {
                let key = RsaPublicKeyComponents { n: bytes(&self.n)?, e: bytes(&self.e)? };
                key.verify(&RSA_PKCS1_2048_8192_SHA256, message, signature).ok()
            }
            ("ES256", "EC", "P-256") => {
                let point = [vec![4], bytes(&self.x)?, bytes(&self.y)?].concat();
                UnparsedPublicKey::new(&ECDSA_P256_SHA256_FIXED, point).verify(message, signature).ok()
            }
            _ => None,
        }
    }
}

/// The claims of a token that is whole, and meant for this node now.
pub fn verify(token: &str, keys: &KeySet, expected: ExpectedClaims<'_>) -> Result<Json, TokenError> {
    let parts = || {
        let (signed, signature) = token.rsplit_once('.').filter(|_| token.len() <= TOKEN_BYTES_MAX)?;
        let (header, claims) = signed.split_once('.')?;
        let header: Header = serde_json::from_slice(&bytes(header)?).ok()?;
        header.crit.is_none().then_some((header, bytes(claims)?, signed, bytes(signature)?))
    };
    let (header, claims, signed, signature) = parts().ok_or(TokenError::Malformed)?;
    let mut named = keys.keys.iter().filter(|key| header.kid.is_none() || key.kid == header.kid);
    named
        .find_map(|key| key.has_signed(&header.alg, signed.as_bytes(), &signature))
        .ok_or(TokenError::Signature)?;
    let claims: Json = serde_json::from_slice(&claims).map_err(|_| TokenError::Malformed)?;
    let has_ended = claims["exp"].as_f64().is_none_or(|end_s| expected.now_s >= end_s + LEEWAY_S);
    let is_early = claims["nbf"].as_f64().is_some_and(|begin_s| expected.now_s < begin_s - LEEWAY_S);
    if claims["iss"] != expected.issuer {
        Err(TokenError::Issuer)
    } else if !texts(&claims["aud"]).any(|audience| audience == expected.audience) {
        Err(TokenError::Audience)
    } else if has_ended || is_early {
        Err(TokenError::Time)
    } else {
        Ok(claims)
    }
}

/// A claim that is a text or a list of them.
pub(super) fn texts(claim: &Json) -> impl Iterator<Item = &str> {
    claim.as_array().map_or(std::slice::from_ref(claim), Vec::as_slice).iter().filter_map(Json::as_str)
}
