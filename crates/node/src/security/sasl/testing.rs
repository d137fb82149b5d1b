//! A user database for tests and fuzzers.

use super::Users;
use crate::security::verifier::{Hash, ScramKeys};

/// A `Users` implementation with a single user.
pub struct OneUser {
    name: String,
    password: String,
    keys: [ScramKeys; 2],
}

impl OneUser {
    pub fn new(name: &str, password: &str, salt: &[u8]) -> OneUser {
        let keys = [Hash::Sha256, Hash::Sha512].map(|hash| ScramKeys::new(hash, password, salt));
        OneUser { name: name.to_string(), password: password.to_string(), keys }
    }
}

impl Users for OneUser {
    fn scram_keys(&self, hash: Hash, name: &str) -> ScramKeys {
        if name == self.name {
            self.keys[hash as usize].clone()
        } else {
            ScramKeys::decoy(hash, name.as_bytes())
        }
    }

    fn admits_password(&self, name: &str, password: &str) -> bool {
        name == self.name && password == self.password
    }

    fn admits_proof(&self, _name: &str, is_valid: bool) -> bool {
        is_valid
    }
}
