//! The key that tokens are made with, from the file that the configuration names.

use crate::Config;
use anyhow::{Context, Result, anyhow, ensure};
use std::fs;
use tollgate_rules::formats::tokens::TokenKey;

impl Config {
    /// `None`: no file is named.
    pub fn token_key(&self) -> Result<Option<TokenKey>> {
        if self.token_key_file.as_os_str().is_empty() {
            return Ok(None);
        }
        let named = format!("token_key_file: {}", self.token_key_file.display());
        let unreadable = || format!("{named} could not be read");
        let file = self.token_key_file.canonicalize().with_context(unreadable)?;
        ensure!(file.is_file(), "{named} is no file");
        ensure!(
            !self.data_dir.canonicalize().is_ok_and(|data| file.starts_with(data)),
            "{named} is in data_dir, where whoever copies the data gets it too: keep it elsewhere"
        );
        let key = TokenKey::new(&fs::read(file).with_context(unreadable)?);
        key.map(Some).map_err(|reason| anyhow!("{named}: {reason}"))
    }
}
