//! Secrets read from configuration or from files.

use anyhow::{Context, Result};
use serde::{Deserialize, Deserializer, de};
use std::{fmt, fs, path::Path};

/// A secret that is redacted in debug output and in deserialization errors.
#[derive(Clone, PartialEq, Eq)]
pub struct Password(String);

impl Password {
    /// Reads a password file, ignoring trailing line breaks. Returns `None` if the path is empty.
    pub fn read(file: &Path) -> Result<Option<Password>> {
        if file.as_os_str().is_empty() {
            return Ok(None);
        }
        let text = fs::read_to_string(file).with_context(|| format!("cannot read {}", file.display()))?;
        Ok(Some(Password(text.trim_end_matches(['\r', '\n']).to_string())))
    }

    pub fn reveal(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("\"***\"")
    }
}

impl<'de> Deserialize<'de> for Password {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Password, D::Error> {
        // The default error message would include the value.
        String::deserialize(deserializer)
            .map(Password)
            .map_err(|_| de::Error::custom("expected a quoted string"))
    }
}
