//! Verification of OpenID Connect JWTs against a JSON Web Key Set, using `jsonwebtoken` with ring as its
//! crypto provider. The key determines the allowed algorithms, which prevents algorithm confusion attacks.

use jsonwebtoken::{
    Algorithm, AlgorithmFamily, DecodingKey, DecodingKeyKind, Validation,
    crypto::{CryptoProvider, JwtVerifier, KeyUtils},
    errors::{Error, ErrorKind},
    jwk::{AlgorithmParameters, EllipticCurve, Jwk, KeyOperations, PublicKeyUse},
    signature::{Error as SignatureError, Verifier},
};
use ring::signature::{self, RsaPublicKeyComponents, UnparsedPublicKey};
use serde::{Deserialize, Deserializer};
use serde_json::{Value as Json, value::RawValue};

/// Maximum token size. Tokens can hold long group lists, and proxies forward headers up to about this size.
const TOKEN_BYTES_MAX: usize = 16 << 10;
/// Allowed clock skew between this node and the provider, in seconds.
const LEEWAY_S: u64 = 60;

/// The signing keys that a provider publishes at its `jwks_uri`.
#[derive(Default, Deserialize)]
pub struct KeySet {
    #[serde(deserialize_with = "usable_keys")]
    keys: Vec<Key>,
}

impl KeySet {
    pub(super) fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }
}

/// Skips keys that are malformed or unsupported (RFC 7517, section 5).
fn usable_keys<'de, D: Deserializer<'de>>(input: D) -> Result<Vec<Key>, D::Error> {
    let keys = Vec::<Box<RawValue>>::deserialize(input)?;
    Ok(keys.iter().filter_map(|key| Key::new(serde_json::from_str(key.get()).ok()?)).collect())
}

struct Key {
    id: Option<String>,
    algorithms: Vec<Algorithm>,
    key: DecodingKey,
}

impl Key {
    /// Returns `None` unless `jwk` is a public key for a supported signature algorithm.
    fn new(jwk: Jwk) -> Option<Key> {
        use {AlgorithmParameters as Type, EllipticCurve::*};

        let mut algorithms = match &jwk.algorithm {
            Type::RSA(_) => AlgorithmFamily::Rsa.algorithms().to_vec(),
            Type::EllipticCurve(key) if key.curve == P256 => vec![Algorithm::ES256],
            Type::EllipticCurve(key) if key.curve == P384 => vec![Algorithm::ES384],
            Type::OctetKeyPair(key) if key.curve == Ed25519 => vec![Algorithm::EdDSA],
            _ => return None,
        };

        let key = DecodingKey::from_jwk(&jwk).ok()?;
        let common = jwk.common;
        algorithms.retain(|&algorithm| common.key_algorithm.is_none_or(|only| only == algorithm.into()));

        let is_for_signatures = common.public_key_use.is_none_or(|usage| usage == PublicKeyUse::Signature)
            && common.key_operations.is_none_or(|all| all.contains(&KeyOperations::Verify));
        (is_for_signatures && !algorithms.is_empty()).then_some(Key { id: common.key_id, algorithms, key })
    }
}

/// The values that a token's claims are validated against.
#[derive(Clone, Copy)]
pub struct ExpectedClaims<'a> {
    pub issuer: &'a str,
    /// The token must have one of these.
    pub audiences: &'a [&'a str],
}

/// The reason a token was rejected. The messages never include token contents.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    #[error(
        "the token is not a well-formed JWT signed with RS256/384/512, PS256/384/512, ES256/384 or EdDSA"
    )]
    Malformed,
    #[error("the token has no valid signature from the provider")]
    Signature,
    #[error("the token's {0} claim is missing or has the wrong type")]
    Claim(String),
    #[error("the token's issuer does not match security.oidc.issuer")]
    Issuer,
    #[error("the token's audience does not match security.oidc.client_id or security.oidc.audience")]
    Audience,
    #[error("the token has expired, or is not valid yet")]
    Time,
}

impl From<Error> for TokenError {
    fn from(error: Error) -> TokenError {
        match error.into_kind() {
            ErrorKind::InvalidSignature => TokenError::Signature,
            ErrorKind::MissingRequiredClaim(name) | ErrorKind::InvalidClaimFormat(name) => {
                TokenError::Claim(name)
            }
            ErrorKind::InvalidIssuer => TokenError::Issuer,
            ErrorKind::InvalidAudience => TokenError::Audience,
            ErrorKind::ExpiredSignature | ErrorKind::ImmatureSignature => TokenError::Time,
            _ => TokenError::Malformed,
        }
    }
}

/// Verifies a token's signature, issuer, audience and validity period, and returns its claims.
pub fn verify(token: &str, keys: &KeySet, expected: ExpectedClaims<'_>) -> Result<Json, TokenError> {
    if token.len() > TOKEN_BYTES_MAX {
        return Err(TokenError::Malformed);
    }

    // This fails only if a provider is already installed.
    let _ = RING.install_default();
    let header = jsonwebtoken::decode_header(token)?;

    let mut validation = Validation { leeway: LEEWAY_S, validate_nbf: true, ..Validation::new(header.alg) };
    validation.set_required_spec_claims(&["iss", "aud", "exp"]);
    validation.set_issuer(&[expected.issuer]);
    validation.set_audience(expected.audiences);

    // Without a key ID, several keys may qualify. Only a wrong signature is a reason to try the next.
    keys.keys
        .iter()
        .filter(|key| key.algorithms.contains(&header.alg) && (header.kid.is_none() || key.id == header.kid))
        .map(|key| check_types(jsonwebtoken::decode(token, &key.key, &validation)?.claims))
        .find(|outcome| *outcome != Err(TokenError::Signature))
        .unwrap_or(Err(TokenError::Signature))
}

/// Checks the registered claims (RFC 7519, section 4.1) whose types the library does not enforce.
fn check_types(claims: Json) -> Result<Json, TokenError> {
    let checks = [
        ("iss", claims["iss"].is_string()),
        ("sub", claims.get("sub").is_none_or(Json::is_string)),
        ("jti", claims.get("jti").is_none_or(Json::is_string)),
        ("iat", claims.get("iat").is_none_or(Json::is_number)),
    ];

    match checks.into_iter().find(|(_, is_valid)| !is_valid) {
        Some((name, _)) => Err(TokenError::Claim(name.to_string())),
        None => Ok(claims),
    }
}

static RING: CryptoProvider = CryptoProvider {
    signer_factory: |_, _| Err(ErrorKind::UnsupportedAlgorithm.into()),
    verifier_factory: |&algorithm, key| Ok(Box::new(RingVerifier { algorithm, key: key.clone() })),
    key_utils: KeyUtils::new_unimplemented(),
};

struct RingVerifier {
    algorithm: Algorithm,
    key: DecodingKey,
}

impl JwtVerifier for RingVerifier {
    fn algorithm(&self) -> Algorithm {
        self.algorithm
    }
}

impl Verifier<Vec<u8>> for RingVerifier {
    fn verify(&self, message: &[u8], claimed: &Vec<u8>) -> Result<(), SignatureError> {
        let rsa = |parameters| {
            let DecodingKeyKind::RsaModulusExponent { n, e } = self.key.kind() else { return None };
            // Some providers publish integers with a leading zero byte, which ring rejects.
            let [n, e] = [n, e].map(|bytes| &bytes[bytes.iter().take_while(|byte| **byte == 0).count()..]);
            RsaPublicKeyComponents { n, e }.verify(parameters, message, claimed).ok()
        };

        let curve = |algorithm: &'static dyn signature::VerificationAlgorithm| {
            UnparsedPublicKey::new(algorithm, self.key.try_get_as_bytes().ok()?).verify(message, claimed).ok()
        };

        let verified = match self.algorithm {
            Algorithm::RS256 => rsa(&signature::RSA_PKCS1_2048_8192_SHA256),
            Algorithm::RS384 => rsa(&signature::RSA_PKCS1_2048_8192_SHA384),
            Algorithm::RS512 => rsa(&signature::RSA_PKCS1_2048_8192_SHA512),
            Algorithm::PS256 => rsa(&signature::RSA_PSS_2048_8192_SHA256),
            Algorithm::PS384 => rsa(&signature::RSA_PSS_2048_8192_SHA384),
            Algorithm::PS512 => rsa(&signature::RSA_PSS_2048_8192_SHA512),
            Algorithm::ES256 => curve(&signature::ECDSA_P256_SHA256_FIXED),
            Algorithm::ES384 => curve(&signature::ECDSA_P384_SHA384_FIXED),
            Algorithm::EdDSA => curve(&signature::ED25519),
            _ => None,
        };

        verified.ok_or_else(SignatureError::new)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
    use ring::signature::{Ed25519KeyPair, KeyPair};
    use serde_json::json;

    /// Verifies a valid token after setting one member of its `key`, `header` or `claims`.
    fn verify_with(part: &str, name: &str, value: Json) -> Result<(), TokenError> {
        let pair = Ed25519KeyPair::from_seed_unchecked(&[7; 32]).unwrap();
        let mut parts = json!({
            "key": { "kty": "OKP", "crv": "Ed25519", "x": URL_SAFE_NO_PAD.encode(pair.public_key()) },
            "header": { "alg": "EdDSA" },
            "claims": { "iss": "i", "aud": "a", "exp": 1e11 },
        });
        parts[part][name] = value;
        let other = json!({ "kty": "OKP", "crv": "Ed25519", "x": URL_SAFE_NO_PAD.encode([9; 32]) });
        let keys = json!({ "keys": [null, { "kty": "new" }, { "kid": 7 }, other, parts["key"]] });

        let signed =
            ["header", "claims"].map(|part| URL_SAFE_NO_PAD.encode(parts[part].to_string())).join(".");
        let token = format!("{signed}.{}", URL_SAFE_NO_PAD.encode(pair.sign(signed.as_bytes())));
        let keys = serde_json::from_str(&keys.to_string()).unwrap();

        verify(&token, &keys, ExpectedClaims { issuer: "i", audiences: &["a"] }).map(drop)
    }

    #[test]
    fn key_must_allow_the_algorithm_and_use() {
        assert_eq!(verify_with("key", "y", Json::Null), Ok(()));
        for (name, value) in [("alg", json!("ES256")), ("use", json!("enc")), ("key_ops", json!(["wrapKey"]))]
        {
            assert_eq!(verify_with("key", name, value), Err(TokenError::Signature), "{name}");
        }

        assert_eq!(verify_with("header", "kid", json!("other")), Err(TokenError::Signature));
        assert_eq!(verify_with("header", "crit", json!(["new"])), Err(TokenError::Malformed));
    }

    #[test]
    fn claims_of_the_wrong_type_are_rejected() {
        for (name, value) in [
            ("exp", json!("100000000000")),
            ("nbf", json!("100000000000")),
            ("nbf", Json::Null),
            ("iat", json!("1")),
            ("iss", json!(["i"])),
            ("aud", json!(["a", 1])),
            ("aud", Json::Null),
            ("sub", json!(1)),
        ] {
            assert_eq!(verify_with("claims", name, value), Err(TokenError::Claim(name.to_string())));
        }
    }
}
