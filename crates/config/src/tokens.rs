//! Loads the tokenization key from `token_key_file`.

use crate::Config;
use anyhow::{Context, Result, anyhow, ensure};
use std::fs;
use tollgate_rules::formats::tokens::TokenKey;

impl Config {
    /// Reads the tokenization key. Returns `None` if no key file is configured.
    ///
    /// # Errors
    ///
    /// Fails if the file is unreadable, is inside `data_dir` or does not contain a valid key.
    pub fn token_key(&self) -> Result<Option<TokenKey>> {
        if self.token_key_file.as_os_str().is_empty() {
            return Ok(None);
        }
        let prefix = format!("token_key_file: {}", self.token_key_file.display());
        let unreadable = || format!("{prefix} could not be read");
        let file = self.token_key_file.canonicalize().with_context(unreadable)?;
        ensure!(file.is_file(), "{prefix} is not a regular file");
        ensure!(
            !self.data_dir.canonicalize().is_ok_and(|data| file.starts_with(data)),
            "{prefix} is inside data_dir, so any copy of the data would include the key; move it elsewhere"
        );
        let key = TokenKey::new(&fs::read(file).with_context(unreadable)?);
        key.map(Some).map_err(|reason| anyhow!("{prefix}: {reason}"))
    }
}
