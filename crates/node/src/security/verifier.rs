//! Password verifiers, stored as salted SCRAM keys (RFC 5802, section 3). They can check a password but do
//! not reveal it.

use base64::{Engine, engine::general_purpose::STANDARD};
use ring::{digest, hmac, pbkdf2};
use serde::{Deserialize, Serialize};
use std::num::NonZeroU32;
use subtle::ConstantTimeEq;
pub use tollgate_protocol::volt::login::PasswordHash;

/// PBKDF2 iterations: the RFC 7677 minimum and Kafka's default. Clients pay this cost on every connection.
const ITERATIONS: NonZeroU32 = NonZeroU32::new(4096).expect("4096 is nonzero");
const SALT_BYTES: usize = 16;

/// The hash of a SCRAM mechanism.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hash {
    Sha256,
    Sha512,
}

impl Hash {
    fn algorithms(self) -> (hmac::Algorithm, pbkdf2::Algorithm) {
        match self {
            Hash::Sha256 => (hmac::HMAC_SHA256, pbkdf2::PBKDF2_HMAC_SHA256),
            Hash::Sha512 => (hmac::HMAC_SHA512, pbkdf2::PBKDF2_HMAC_SHA512),
        }
    }

    /// Returns the digest length in bytes.
    pub fn bytes(self) -> usize {
        self.algorithms().0.digest_algorithm().output_len()
    }

    pub fn digest(self, bytes: &[u8]) -> Vec<u8> {
        digest::digest(self.algorithms().0.digest_algorithm(), bytes).as_ref().to_vec()
    }

    /// Returns the HMAC of the concatenated `parts`.
    pub(crate) fn hmac(self, key: &[u8], parts: &[&[u8]]) -> Vec<u8> {
        let mut context = hmac::Context::with_key(&hmac::Key::new(self.algorithms().0, key));
        parts.iter().for_each(|part| context.update(part));
        context.sign().as_ref().to_vec()
    }

    /// Computes the `Hi` function of RFC 5802, which is PBKDF2 with the digest's output length.
    pub(crate) fn salted_password(self, password: &[u8], salt: &[u8], iterations: NonZeroU32) -> Vec<u8> {
        let mut salted = vec![0; self.bytes()];
        pbkdf2::derive(self.algorithms().1, iterations, salt, password, &mut salted);
        salted
    }
}

/// The server's SCRAM credentials for one password. They authenticate the server and verify a client's proof,
/// but cannot be used to impersonate the client.
///
/// The string form follows RFC 5803: `iterations:salt$stored_key:server_key`.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct ScramKeys {
    pub(crate) salt: Vec<u8>,
    pub(crate) iterations: NonZeroU32,
    stored_key: Vec<u8>,
    pub(crate) server_key: Vec<u8>,
}

impl ScramKeys {
    /// Derives the keys, which takes about a millisecond.
    pub fn new(hash: Hash, password: &[u8], salt: &[u8]) -> ScramKeys {
        ScramKeys::derive(hash, password, salt, ITERATIONS)
    }

    fn derive(hash: Hash, password: &[u8], salt: &[u8], iterations: NonZeroU32) -> ScramKeys {
        let salted = hash.salted_password(password, salt, iterations);
        let stored_key = hash.digest(&hash.hmac(&salted, &[b"Client Key"]));
        ScramKeys {
            salt: salt.to_vec(),
            iterations,
            stored_key,
            server_key: hash.hmac(&salted, &[b"Server Key"]),
        }
    }

    /// Returns keys that match no password, for an unknown user. The salt is stable, like that of a real
    /// user.
    pub fn decoy(hash: Hash, seed: &[u8]) -> ScramKeys {
        let key = hash.hmac(seed, &[b"decoy"]);
        ScramKeys {
            salt: salt(hash, seed, "scram"),
            iterations: ITERATIONS,
            stored_key: key.clone(),
            server_key: key,
        }
    }

    /// Returns whether `proof` is a valid client proof for the `AuthMessage` in `text`.
    pub(crate) fn verify_proof(&self, hash: Hash, text: &[u8], proof: &[u8]) -> bool {
        let signature = hash.hmac(&self.stored_key, &[text]);
        let client_key: Vec<u8> = signature.iter().zip(proof).map(|(left, right)| left ^ right).collect();
        signature.len() == proof.len() && hash.digest(&client_key).ct_eq(&self.stored_key).into()
    }

    fn matches_password(&self, password: &[u8]) -> bool {
        let given = ScramKeys::derive(Hash::Sha256, password, &self.salt, self.iterations);
        given.stored_key.ct_eq(&self.stored_key).into()
    }
}

impl From<ScramKeys> for String {
    fn from(keys: ScramKeys) -> String {
        let [salt, stored, server] =
            [keys.salt, keys.stored_key, keys.server_key].map(|key| STANDARD.encode(key));
        format!("{}:{salt}${stored}:{server}", keys.iterations)
    }
}

impl TryFrom<String> for ScramKeys {
    type Error = &'static str;

    fn try_from(text: String) -> Result<ScramKeys, &'static str> {
        let mut parts = text.split([':', '$']);
        let mut read = || {
            let iterations = parts.next()?.parse().ok()?;
            let mut bytes = || STANDARD.decode(parts.next()?).ok();
            Some(ScramKeys { iterations, salt: bytes()?, stored_key: bytes()?, server_key: bytes()? })
        };
        read().ok_or("invalid SCRAM keys")
    }
}

fn salt(hash: Hash, seed: &[u8], purpose: &str) -> Vec<u8> {
    hash.hmac(seed, &[b"salt of ", purpose.as_bytes()])[..SALT_BYTES].to_vec()
}

/// The keys of one password for all protocols. VoltDB's login hashes are password-equivalent, so only keys
/// derived from them are stored.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verifier {
    scram_sha_256: ScramKeys,
    scram_sha_512: ScramKeys,
    volt_sha_256: ScramKeys,
    volt_sha_1: ScramKeys,
}

impl std::fmt::Debug for Verifier {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_struct("Verifier").finish_non_exhaustive()
    }
}

impl Verifier {
    /// Derives all keys. The salts are derived from `seed`, which must be unique to this password.
    pub fn new(password: &str, seed: &[u8]) -> Verifier {
        let keys =
            |hash, purpose, password: &[u8]| ScramKeys::new(hash, password, &salt(hash, seed, purpose));
        let password = password.as_bytes();
        Verifier {
            scram_sha_256: keys(Hash::Sha256, "scram", password),
            scram_sha_512: keys(Hash::Sha512, "scram", password),
            volt_sha_256: keys(Hash::Sha256, "sha-256", &Hash::Sha256.digest(password)),
            volt_sha_1: keys(Hash::Sha256, "sha-1", &<sha1::Sha1 as sha1::Digest>::digest(password)),
        }
    }

    pub(crate) fn scram(&self, hash: Hash) -> &ScramKeys {
        match hash {
            Hash::Sha256 => &self.scram_sha_256,
            Hash::Sha512 => &self.scram_sha_512,
        }
    }

    /// Returns whether `given` is the hash of the password. Takes about a millisecond.
    pub(crate) fn accepts(&self, given: &PasswordHash) -> bool {
        match given {
            PasswordHash::Sha1(hash) => self.volt_sha_1.matches_password(hash),
            PasswordHash::Sha256(hash) => self.volt_sha_256.matches_password(hash),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn verifier_checks_password_without_storing_it() {
        let text = serde_json::to_string(&Verifier::new("pencil", b"seed")).unwrap();
        let verifier: Verifier = serde_json::from_str(&text).unwrap();
        let old = |password: &str| PasswordHash::Sha1(<sha1::Sha1 as sha1::Digest>::digest(password).into());
        assert!(verifier.accepts(&PasswordHash::of("pencil")) && verifier.accepts(&old("pencil")));
        assert!(!verifier.accepts(&PasswordHash::of("Pencil")) && !verifier.accepts(&old("")));
        assert!(!text.contains("pencil") && !text.contains(&STANDARD.encode(Hash::Sha256.digest(b"pencil"))));
        assert!(verifier != Verifier::new("pencil", b"another seed"));
    }

    #[test]
    fn decoy_is_indistinguishable_from_real_keys() {
        for hash in [Hash::Sha256, Hash::Sha512] {
            let (decoy, verifier) = (ScramKeys::decoy(hash, b"ann"), Verifier::new("pencil", b"ann"));
            assert_eq!(
                (&decoy.salt, decoy.iterations),
                (&verifier.scram(hash).salt, verifier.scram(hash).iterations)
            );
            assert_ne!(decoy.salt, ScramKeys::decoy(hash, b"bob").salt);
        }
    }
}
