//! Password verifiers, stored as salted SCRAM keys (RFC 5802, section 3). They can check a password but do
//! not reveal it.

use base64::{Engine, engine::general_purpose::STANDARD};
use ring::{digest, hmac, pbkdf2};
use serde::{Deserialize, Serialize};
use std::num::NonZeroU32;
use stringprep::tables;
use subtle::ConstantTimeEq;
pub use tollgate_protocol::volt::login::PasswordHash;
use unicode_normalization::UnicodeNormalization;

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
        for part in parts {
            context.update(part);
        }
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
/// The string form follows RFC 5803: `iterations:salt$stored_key:server_key`. A second pair of keys may
/// follow.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct ScramKeys {
    pub(crate) salt: Vec<u8>,
    pub(crate) iterations: NonZeroU32,
    /// The keys of the raw password, followed by those of its [`normalize`]d form if that differs. They share
    /// the salt, so one challenge serves clients with and without SASLprep.
    pairs: Vec<KeyPair>,
}

#[derive(Clone, PartialEq, Eq)]
struct KeyPair {
    stored: Vec<u8>,
    server: Vec<u8>,
}

/// Applies the mapping and normalization steps of SASLprep (RFC 4013).
///
/// The remaining steps only decide whether a client falls back to the raw password, which is always accepted.
/// Clients disagree on them: libpq checks the text before normalization, and `stringprep::saslprep` after.
fn normalize(password: &str) -> String {
    let spaced = password
        .chars()
        .map(|character| if tables::non_ascii_space_character(character) { ' ' } else { character });
    spaced.filter(|&character| !tables::commonly_mapped_to_nothing(character)).nfkc().collect()
}

impl ScramKeys {
    /// Derives the keys, which takes about a millisecond.
    pub fn new(hash: Hash, password: &str, salt: &[u8]) -> ScramKeys {
        let mut keys = ScramKeys::derive(hash, password.as_bytes(), salt, ITERATIONS);
        let normalized = normalize(password);
        if normalized != password && !normalized.is_empty() {
            keys.pairs.extend(ScramKeys::derive(hash, normalized.as_bytes(), salt, ITERATIONS).pairs);
        }

        keys
    }

    fn derive(hash: Hash, password: &[u8], salt: &[u8], iterations: NonZeroU32) -> ScramKeys {
        let salted = hash.salted_password(password, salt, iterations);
        let stored = hash.digest(&hash.hmac(&salted, &[b"Client Key"]));
        let server = hash.hmac(&salted, &[b"Server Key"]);
        ScramKeys { salt: salt.to_vec(), iterations, pairs: vec![KeyPair { stored, server }] }
    }

    /// Returns keys that match no password, for an unknown user. The salt is stable, like that of a real
    /// user.
    pub fn decoy(hash: Hash, seed: &[u8]) -> ScramKeys {
        let key = hash.hmac(seed, &[b"decoy"]);
        let pairs = vec![KeyPair { stored: key.clone(), server: key }];
        ScramKeys { salt: salt(hash, seed, "scram"), iterations: ITERATIONS, pairs }
    }

    /// Returns the server key of the raw password.
    pub(super) fn server_key(&self) -> &[u8] {
        &self.pairs[0].server
    }

    /// Returns the server signature if `proof` is a valid client proof for the `AuthMessage` in `text`.
    pub(crate) fn verify_proof(&self, hash: Hash, text: &[u8], proof: &[u8]) -> Option<Vec<u8>> {
        let pair = self.pairs.iter().find(|pair| {
            // The proof is the client key XOR the signature, and the stored key is the client key's hash.
            let signature = hash.hmac(&pair.stored, &[text]);
            let client_key: Vec<u8> = signature.iter().zip(proof).map(|(left, right)| left ^ right).collect();
            signature.len() == proof.len() && hash.digest(&client_key).ct_eq(&pair.stored).into()
        })?;
        Some(hash.hmac(&pair.server, &[text]))
    }

    fn matches_password(&self, password: &[u8]) -> bool {
        let derived = ScramKeys::derive(Hash::Sha256, password, &self.salt, self.iterations);
        derived.pairs[0].stored.ct_eq(&self.pairs[0].stored).into()
    }
}

impl From<ScramKeys> for String {
    fn from(keys: ScramKeys) -> String {
        let head = format!("{}:{}", keys.iterations, STANDARD.encode(keys.salt));
        keys.pairs.iter().fold(head, |text, KeyPair { stored, server }| {
            format!("{text}${}:{}", STANDARD.encode(stored), STANDARD.encode(server))
        })
    }
}

/// Stored keys that cannot be parsed.
#[derive(Debug, thiserror::Error)]
#[error("invalid SCRAM keys")]
pub struct InvalidScramKeys;

impl TryFrom<String> for ScramKeys {
    type Error = InvalidScramKeys;

    fn try_from(text: String) -> Result<ScramKeys, InvalidScramKeys> {
        let mut parts = text.split([':', '$']);
        let mut read = || {
            let iterations = parts.next()?.parse().ok()?;
            let mut bytes = || STANDARD.decode(parts.next()?).ok();
            let salt = bytes()?;
            let pairs: Vec<_> =
                std::iter::from_fn(|| Some(KeyPair { stored: bytes()?, server: bytes()? })).collect();
            (!pairs.is_empty()).then_some(ScramKeys { salt, iterations, pairs })
        };

        read().ok_or(InvalidScramKeys)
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
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Verifier").finish_non_exhaustive()
    }
}

impl Verifier {
    /// Derives all keys. The salts are derived from `seed`, which must be unique to this password.
    pub fn new(password: &str, seed: &[u8]) -> Verifier {
        Verifier::derive(password, seed, ITERATIONS)
    }

    /// Like `new`, for a random secret that cannot be guessed and so needs no slow hash. This makes
    /// [`Verifier::accepts`] cheap. The SCRAM keys keep the iteration count that clients require.
    pub(super) fn for_random_secret(secret: &str, seed: &[u8]) -> Verifier {
        Verifier::derive(secret, seed, NonZeroU32::MIN)
    }

    fn derive(password: &str, seed: &[u8], volt_iterations: NonZeroU32) -> Verifier {
        let scram = |hash| ScramKeys::new(hash, password, &salt(hash, seed, "scram"));
        let volt = |algorithm, purpose| {
            let hashed = digest::digest(algorithm, password.as_bytes());
            ScramKeys::derive(
                Hash::Sha256,
                hashed.as_ref(),
                &salt(Hash::Sha256, seed, purpose),
                volt_iterations,
            )
        };

        Verifier {
            scram_sha_256: scram(Hash::Sha256),
            scram_sha_512: scram(Hash::Sha512),
            volt_sha_256: volt(&digest::SHA256, "sha-256"),
            volt_sha_1: volt(&digest::SHA1_FOR_LEGACY_USE_ONLY, "sha-1"),
        }
    }

    pub(crate) fn scram(&self, hash: Hash) -> &ScramKeys {
        match hash {
            Hash::Sha256 => &self.scram_sha_256,
            Hash::Sha512 => &self.scram_sha_512,
        }
    }

    /// Does the work of [`Verifier::accepts`] for a name that has no password.
    pub(super) fn check_decoy() {
        std::hint::black_box(ScramKeys::decoy(Hash::Sha256, b"").matches_password(b""));
    }

    /// Returns whether `candidate` is the hash of the password. Takes about a millisecond.
    pub(crate) fn accepts(&self, candidate: &PasswordHash) -> bool {
        match candidate {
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
        let old = |password: &str| {
            let hash = digest::digest(&digest::SHA1_FOR_LEGACY_USE_ONLY, password.as_bytes());
            PasswordHash::Sha1(hash.as_ref().try_into().unwrap())
        };

        assert!(verifier.accepts(&PasswordHash::new("pencil")) && verifier.accepts(&old("pencil")));
        assert!(!verifier.accepts(&PasswordHash::new("Pencil")) && !verifier.accepts(&old("")));
        assert!(!text.contains("pencil") && !text.contains(&STANDARD.encode(Hash::Sha256.digest(b"pencil"))));
        assert!(verifier != Verifier::new("pencil", b"another seed"));
    }

    #[test]
    fn stored_form_has_one_or_two_key_pairs() {
        let keys = ScramKeys::new(Hash::Sha256, "m²", b"salt");
        let text = String::from(keys.clone());
        let first_pair = ScramKeys::try_from(text.rsplit_once('$').unwrap().0.to_string()).unwrap();
        assert!(first_pair.matches_password("m²".as_bytes()) && ScramKeys::try_from(text).unwrap() == keys);
        assert!(ScramKeys::try_from("4096:c2FsdA==".to_string()).is_err());
    }

    #[test]
    fn decoy_is_indistinguishable_from_real_keys() {
        for hash in [Hash::Sha256, Hash::Sha512] {
            let decoy = ScramKeys::decoy(hash, b"ann");
            let verifier = Verifier::new("pencil", b"ann");
            assert_eq!(
                (&decoy.salt, decoy.iterations),
                (&verifier.scram(hash).salt, verifier.scram(hash).iterations)
            );
            assert_ne!(decoy.salt, ScramKeys::decoy(hash, b"bob").salt);
        }
    }
}
