//! The operator's token key, and the data key that it protects (docs/operations/token-keys.md).
//!
//! Tokens are derived from a random *data key*, which the database stores encrypted with the *token key*. A
//! node can therefore compute either the right tokens or none, wherever its data came from. Rotation
//! encrypts the same data key with a new token key.

use super::random_secret;
use anyhow::{Context, Result, bail, ensure};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use ring::{
    aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey},
    hkdf::{HKDF_SHA256, Salt},
    hmac,
};
use std::{fs, path::Path, process::Command, time::Duration};
use tollgate_config::Config;
use tollgate_procedures::builtin::data_key::WrappedKey;
use tollgate_rules::formats::tokens::TokenKey;
use tollgate_schema::token::KeyId;
use tollgate_sys::{child, clock};

/// The minimum length of a token key. Card numbers are easy to enumerate, so tokens are only as strong as
/// the key.
const SECRET_BYTES_MIN: usize = 32;

/// The operator's token key, which is a key-encryption key. It does not implement `Debug`, so it cannot be
/// logged.
pub struct WrappingKey {
    cipher: LessSafeKey,
    fingerprint: String,
    /// The data key from `token_data_key`.
    shared: Option<WrappedKey>,
}

/// The reason that a database's data key cannot be decrypted.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum UnwrapError {
    #[error(
        "the database requires the token key with fingerprint {required}, but none is configured; set \
         token_key_file or token_key_command (see docs/operations/token-keys.md)"
    )]
    Missing { required: String },
    #[error(
        "wrong token key: the database requires the key with fingerprint {required}, but the configured key \
         has {configured}; correct token_key_file or token_key_command (see docs/operations/token-keys.md)"
    )]
    Mismatch { required: String, configured: String },
    #[error("the stored data key is corrupt; restore a backup")]
    Corrupt,
    #[error(
        "the database already has another data key than token_data_key; remove that setting, or start with \
         an empty data directory"
    )]
    NotShared,
}

impl WrappingKey {
    /// Reads the key from `token_key_file` or runs `token_key_command`. Returns `None` if neither is set.
    ///
    /// # Errors
    ///
    /// Fails if the file is unreadable or inside `data_dir`, if the command fails or exceeds its timeout, or
    /// if the key is too short. The error never contains the key.
    pub fn load(config: &Config) -> Result<Option<WrappingKey>> {
        let file = &config.token_key_file;
        let key = if !config.token_key_command.is_empty() {
            let timeout = Duration::from_millis(config.token_key_timeout_ms);
            let secret = run_command(&config.token_key_command, timeout);
            // The command is not quoted, because it can contain credentials.
            secret.and_then(|secret| WrappingKey::new(&secret)).context("token_key_command")?
        } else if !file.as_os_str().is_empty() {
            let key = read_file(file, &config.data_dir).and_then(|secret| WrappingKey::new(&secret));
            key.with_context(|| format!("token_key_file: {}", file.display()))?
        } else {
            ensure!(
                config.token_data_key.is_empty(),
                "token_data_key requires token_key_file or token_key_command"
            );
            return Ok(None);
        };

        let exported = config.token_data_key.trim();
        let shared = (!exported.is_empty()).then(|| key.import(exported)).transpose()?;
        Ok(Some(WrappingKey { shared, ..key }))
    }

    /// Parses the result of [`export`], and checks that this key decrypts it.
    fn import(&self, exported: &str) -> Result<WrappedKey> {
        const INVALID: &str = "token_data_key is invalid; copy it from GET /api/v1/tokens/data-key";

        let (fingerprint, ciphertext) = exported.split_once(':').context(INVALID)?;
        ensure!(
            fingerprint == self.fingerprint,
            "token_data_key is encrypted with another token key; configure the key of the database that it \
             came from, or remove the setting if you have rotated the key"
        );

        let ciphertext = URL_SAFE_NO_PAD.decode(ciphertext).ok().context(INVALID)?.into();
        let shared = WrappedKey { fingerprint: fingerprint.to_string(), ciphertext };
        decrypt(&shared, Some(self)).ok().context(INVALID)?;
        Ok(shared)
    }

    /// Creates a key, ignoring leading and trailing whitespace, which editors and commands often add.
    fn new(secret: &[u8]) -> Result<WrappingKey> {
        let secret = secret.trim_ascii();
        ensure!(
            secret.len() >= SECRET_BYTES_MIN,
            "the key has {} bytes, but needs at least {SECRET_BYTES_MIN}; generate one with `openssl rand \
             -hex 32`",
            secret.len()
        );

        let root = Salt::new(HKDF_SHA256, b"tollgate token key").extract(secret);
        let cipher = root.expand(&[b"wrap"], &AES_256_GCM).expect("the length is valid");
        let cipher = LessSafeKey::new(UnboundKey::from(cipher));

        let signer = root.expand(&[b"fingerprint"], hmac::HMAC_SHA256).expect("the length is valid");
        let hash = hmac::sign(&hmac::Key::from(signer), b"");
        let hash = u64::from_be_bytes(*hash.as_ref().first_chunk().expect("the hash has 32 bytes"));
        Ok(WrappingKey { cipher, fingerprint: format!("{hash:016x}"), shared: None })
    }

    /// Returns 16 hexadecimal digits that identify the key without revealing it.
    pub fn fingerprint(&self) -> &str {
        &self.fingerprint
    }

    /// Returns the encrypted data key for a database that has none: the shared one, or else a random one.
    pub fn initial(&self) -> WrappedKey {
        self.shared.clone().unwrap_or_else(|| {
            let id = u32::from_be_bytes(*clock::secret().first_chunk().expect("a secret has 32 bytes"));
            self.wrap(KeyId(id), random_secret().into_bytes())
        })
    }

    /// Generates the data key that replaces `stored` in a token reset, and returns it encrypted.
    pub fn reset(&self, stored: &WrappedKey) -> Result<WrappedKey, UnwrapError> {
        let random = u16::from_be_bytes(*clock::secret().first_chunk().expect("a secret has 32 bytes"));
        Ok(self.wrap(id_of(stored)?.successor(random), random_secret().into_bytes()))
    }

    fn wrap(&self, id: KeyId, mut data_key: Vec<u8>) -> WrappedKey {
        let id = id.0.to_be_bytes();
        let nonce: [u8; NONCE_LEN] = *clock::secret().first_chunk().expect("a secret has 32 bytes");
        self.cipher
            .seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::from(id), &mut data_key)
            .expect("the data key is short");

        WrappedKey {
            fingerprint: self.fingerprint.clone(),
            ciphertext: [&id[..], &nonce, &data_key].concat().into(),
        }
    }
}

/// Decrypts a database's data key with the configured token key.
pub fn unwrap(stored: &WrappedKey, key: Option<&WrappingKey>) -> Result<TokenKey, UnwrapError> {
    let data_key = decrypt(stored, key)?;
    if let Some(shared) = key.and_then(|key| key.shared.as_ref())
        && decrypt(shared, key)? != data_key
    {
        return Err(UnwrapError::NotShared);
    }

    TokenKey::new(&data_key, id_of(stored)?).map_err(|_| UnwrapError::Corrupt)
}

/// Returns the value of `token_data_key` that gives another database this data key.
pub fn export(stored: &WrappedKey) -> String {
    format!("{}:{}", stored.fingerprint, URL_SAFE_NO_PAD.encode(&stored.ciphertext))
}

fn id_of(stored: &WrappedKey) -> Result<KeyId, UnwrapError> {
    stored.ciphertext.first_chunk().map(|id| KeyId(u32::from_be_bytes(*id))).ok_or(UnwrapError::Corrupt)
}

/// Decrypts a database's data key with `old`, and encrypts it with `new`.
pub fn rewrap(
    stored: &WrappedKey,
    old: Option<&WrappingKey>,
    new: &WrappingKey,
) -> Result<WrappedKey, UnwrapError> {
    Ok(new.wrap(id_of(stored)?, decrypt(stored, old)?))
}

fn decrypt(stored: &WrappedKey, key: Option<&WrappingKey>) -> Result<Vec<u8>, UnwrapError> {
    let required = stored.fingerprint.clone();
    let Some(key) = key else { return Err(UnwrapError::Missing { required }) };
    if key.fingerprint != required {
        return Err(UnwrapError::Mismatch { required, configured: key.fingerprint.clone() });
    }

    let (id, rest) = stored.ciphertext.split_first_chunk::<4>().ok_or(UnwrapError::Corrupt)?;
    let (nonce, sealed) = rest.split_first_chunk().ok_or(UnwrapError::Corrupt)?;
    let mut sealed = sealed.to_vec();
    let data_key = key.cipher.open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::from(id), &mut sealed);
    data_key.map(|data_key| data_key.to_vec()).map_err(|_| UnwrapError::Corrupt)
}

fn read_file(path: &Path, data_dir: &Path) -> Result<Vec<u8>> {
    const UNREADABLE: &str = "cannot read the file";

    let file = path.canonicalize().context(UNREADABLE)?;
    ensure!(file.is_file(), "it is not a regular file");
    ensure!(
        !data_dir.canonicalize().is_ok_and(|data| file.starts_with(data)),
        "it is inside data_dir, so any copy of the data would include the key; move it elsewhere"
    );

    fs::read(file).context(UNREADABLE)
}

/// Runs a shell command and returns its standard output.
fn run_command(command: &str, timeout: Duration) -> Result<Vec<u8>> {
    let output = child::output_within(Command::new("/bin/sh").args(["-c", command]), timeout)
        .context("cannot run /bin/sh")?;

    let details = output.details_without_secret("[key]");
    match output.status {
        None => bail!("the command did not finish within {timeout:?} (token_key_timeout_ms){details}"),
        Some(status) if !status.success() => bail!("the command failed ({status}){details}"),
        Some(_) => {}
    }

    // A table or a JSON document would be accepted as a key, but can differ the next time.
    let secret = output.stdout.trim_ascii();
    ensure!(
        secret.iter().all(|byte| byte.is_ascii_graphic() && *byte != b'"'),
        "the command must print only the key, as one word of hexadecimal or base64 text"
    );
    Ok(secret.to_vec())
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECRET: &str = "0123456789abcdef0123456789abcdef";

    fn load(command: &str) -> Result<Option<WrappingKey>> {
        WrappingKey::load(&Config { token_key_command: command.into(), ..Config::default() })
    }

    #[test]
    fn rewrapped_key_gives_the_same_tokens_only_with_the_new_key() {
        let old = WrappingKey::new(SECRET.as_bytes()).unwrap();
        let new = WrappingKey::new(&[b'n'; 32]).unwrap();
        let token = |stored: &WrappedKey, key| unwrap(stored, Some(key)).map(|key| key.token("4111"));

        let stored = old.initial();
        let mut rotated = rewrap(&stored, Some(&old), &new).unwrap();
        assert_eq!(token(&rotated, &new), token(&stored, &old));
        assert!(matches!(token(&rotated, &old), Err(UnwrapError::Mismatch { .. })));

        // The old key neither determines the tokens nor decrypts the data key.
        assert_ne!(token(&old.initial(), &old), token(&stored, &old));
        rotated.fingerprint = stored.fingerprint;
        assert_eq!(token(&rotated, &old), Err(UnwrapError::Corrupt));
    }

    /// Existing databases depend on this derivation.
    #[test]
    fn fingerprint_is_stable() {
        assert_eq!(load(&format!("echo {SECRET}")).unwrap().unwrap().fingerprint(), "4d446d9563db29e2");
    }

    #[test]
    fn command_errors_state_the_cause_without_the_key() {
        let cases = [
            (format!("echo {SECRET}; echo sealed {SECRET} >&2; exit 3"), "(exit status: 3): sealed [key]"),
            (format!("echo key: {SECRET}"), "must print only the key"),
            ("true".to_string(), "the key has 0 bytes"),
        ];

        for (command, expected) in cases {
            let error = format!("{:#}", load(&command).err().expect("loading fails"));
            assert!(error.contains(expected) && !error.contains(SECRET), "{error}");
        }

        let error = run_command("sleep 1000 | cat", Duration::from_millis(1)).unwrap_err();
        assert!(error.to_string().contains("did not finish within 1ms"), "{error}");
    }
}
