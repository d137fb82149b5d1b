//! Verification of OpenID Connect JWTs (RFC 7519) against a JSON Web Key Set (RFC 7517). Only RS256 and ES256
//! are supported. The algorithm must match the key type, which prevents algorithm confusion attacks.

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use ring::signature::{
    ECDSA_P256_SHA256_FIXED, RSA_PKCS1_2048_8192_SHA256, RsaPublicKeyComponents, UnparsedPublicKey,
};
use serde::Deserialize;
use serde_json::Value as Json;

/// Maximum token size. Tokens can hold long group lists, and proxies forward headers up to about this size.
const TOKEN_BYTES_MAX: usize = 16 << 10;
/// Allowed clock skew between this node and the provider, in seconds.
const LEEWAY_S: f64 = 60.0;

/// The key set that a provider publishes at its `jwks_uri`.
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

/// The reason a token was rejected. The messages never include token contents.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    #[error("the token is not a signed JWT")]
    Malformed,
    #[error("the token has no valid RS256 or ES256 signature from the provider")]
    Signature,
    #[error("the token's issuer does not match security.oidc.issuer")]
    Issuer,
    #[error("the token's audience does not match security.oidc.client_id")]
    Audience,
    #[error("the token has expired, or is not valid yet")]
    Time,
}

fn decode_base64(text: &str) -> Option<Vec<u8>> {
    URL_SAFE_NO_PAD.decode(text).ok()
}

impl Key {
    fn verify_signature(&self, algorithm: &str, message: &[u8], signature: &[u8]) -> Option<()> {
        match (algorithm, self.kty.as_str(), self.crv.as_str()) {
            ("RS256", "RSA", _) => {
                let key = RsaPublicKeyComponents { n: decode_base64(&self.n)?, e: decode_base64(&self.e)? };
                key.verify(&RSA_PKCS1_2048_8192_SHA256, message, signature).ok()
            }
            ("ES256", "EC", "P-256") => {
                let point = [vec![4], decode_base64(&self.x)?, decode_base64(&self.y)?].concat();
                UnparsedPublicKey::new(&ECDSA_P256_SHA256_FIXED, point).verify(message, signature).ok()
            }
            _ => None,
        }
    }
}

/// Verifies a token's signature, issuer, audience and validity period, and returns its claims.
pub fn verify(token: &str, keys: &KeySet, expected: ExpectedClaims<'_>) -> Result<Json, TokenError> {
    let parts = || {
        let (signed, signature) = token.rsplit_once('.').filter(|_| token.len() <= TOKEN_BYTES_MAX)?;
        let (header, claims) = signed.split_once('.')?;
        let header: Header = serde_json::from_slice(&decode_base64(header)?).ok()?;
        header.crit.is_none().then_some((header, decode_base64(claims)?, signed, decode_base64(signature)?))
    };
    let (header, claims, signed, signature) = parts().ok_or(TokenError::Malformed)?;
    let mut candidates = keys.keys.iter().filter(|key| header.kid.is_none() || key.kid == header.kid);
    candidates
        .find_map(|key| key.verify_signature(&header.alg, signed.as_bytes(), &signature))
        .ok_or(TokenError::Signature)?;
    let claims: Json = serde_json::from_slice(&claims).map_err(|_| TokenError::Malformed)?;
    let has_expired = claims["exp"].as_f64().is_none_or(|end_s| expected.now_s >= end_s + LEEWAY_S);
    let is_early = claims["nbf"].as_f64().is_some_and(|begin_s| expected.now_s < begin_s - LEEWAY_S);
    if claims["iss"] != expected.issuer {
        Err(TokenError::Issuer)
    } else if !claim_strings(&claims["aud"]).any(|audience| audience == expected.audience) {
        Err(TokenError::Audience)
    } else if has_expired || is_early {
        Err(TokenError::Time)
    } else {
        Ok(claims)
    }
}

/// Returns the values of a claim that is a string or an array of strings.
pub(super) fn claim_strings(claim: &Json) -> impl Iterator<Item = &str> {
    claim.as_array().map_or(std::slice::from_ref(claim), Vec::as_slice).iter().filter_map(Json::as_str)
}
