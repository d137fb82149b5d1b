//! The `[backup]` section, which configures continuous backup on the leader (docs/operations/backup.md). The
//! `backup` and `restore` commands share its syntax for storage locations.

use crate::units;
use anyhow::{Result, anyhow, ensure};
use serde::{Deserialize, Deserializer, de};
use std::{fmt, path::PathBuf, str::FromStr, time::Duration};
use tollgate_sys::http_client::Url;

/// Continuous backup settings.
#[derive(Clone, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct BackupConfig {
    /// Backup destination. `None` disables continuous backup.
    #[serde(deserialize_with = "optional_location")]
    pub to: Option<StorageLocation>,
    /// Interval between incremental uploads.
    #[serde(deserialize_with = "units::milliseconds")]
    pub every_ms: u64,
    /// Length of the point-in-time recovery window.
    #[serde(deserialize_with = "units::milliseconds")]
    pub keep_ms: u64,
    pub s3: S3Config,
}

/// Object store connection settings. Empty values fall back to the standard AWS environment variables.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct S3Config {
    /// URL of an S3-compatible store other than AWS, as `http(s)://host:port`.
    pub endpoint: String,
    pub region: String,
    /// Credentials file in the format of `~/.aws/credentials`.
    #[serde(deserialize_with = "units::path")]
    pub credentials_file: PathBuf,
    /// PEM file with the CA certificates used to verify the store.
    #[serde(deserialize_with = "units::path")]
    pub ca: PathBuf,
}

/// The storage location for backups or data lake files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StorageLocation {
    Directory(PathBuf),
    /// An S3 bucket. The prefix is empty or ends with `/`.
    Bucket {
        name: String,
        prefix: String,
    },
}

impl Default for BackupConfig {
    fn default() -> BackupConfig {
        BackupConfig { to: None, every_ms: 3_000, keep_ms: 7 * 86_400_000, s3: S3Config::default() }
    }
}

impl BackupConfig {
    pub fn interval(&self) -> Duration {
        Duration::from_millis(self.every_ms)
    }

    pub(crate) fn check(&self) -> Result<()> {
        ensure!(self.every_ms >= 10, "backup.every_ms must be at least \"10ms\" (the default is \"3s\")");
        if !self.s3.endpoint.is_empty() {
            self.s3.endpoint.parse::<Url>().map_err(|error| anyhow!("backup.s3.endpoint {error}"))?;
        }
        Ok(())
    }
}

/// Deserializes a storage location. An empty string yields `None`.
pub(crate) fn optional_location<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<StorageLocation>, D::Error> {
    let text = String::deserialize(deserializer)?;
    (!text.is_empty()).then(|| text.parse()).transpose().map_err(de::Error::custom)
}

impl FromStr for StorageLocation {
    type Err = String;

    fn from_str(text: &str) -> Result<StorageLocation, String> {
        let rest = match text.split_once("://") {
            None => return units::expand_home(text.into()).map(StorageLocation::Directory),
            Some(("s3", rest)) => rest,
            Some(_) => {
                return Err("unsupported URL scheme; expected a directory or s3://BUCKET/PREFIX".to_string());
            }
        };
        let (name, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
        if name.is_empty() || !name.bytes().all(is_allowed) {
            return Err("invalid bucket name after s3://; use only letters, digits, '-', '_' and '.'".into());
        }
        let parts = prefix.split('/').filter(|part| !part.is_empty());
        if parts.clone().any(|part| matches!(part, "." | "..")) {
            return Err("an S3 prefix cannot contain the path segments '.' or '..'".to_string());
        }
        Ok(StorageLocation::Bucket {
            name: name.to_string(),
            prefix: parts.flat_map(|part| [part, "/"]).collect(),
        })
    }
}

impl fmt::Display for StorageLocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            StorageLocation::Directory(path) => write!(f, "{}", path.display()),
            StorageLocation::Bucket { name, prefix } => {
                f.write_str(format!("s3://{name}/{prefix}").trim_end_matches('/'))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_storage_locations() {
        let bucket = |prefix: &str| Ok(StorageLocation::Bucket { name: "b".into(), prefix: prefix.into() });
        assert_eq!("s3://b".parse(), bucket(""));
        assert_eq!("s3://b/gate".parse(), bucket("gate/"));
        assert_eq!("s3://b//gate/one/".parse(), bucket("gate/one/"));
        assert_eq!(
            bucket("gate/").map(|location: StorageLocation| location.to_string()),
            Ok::<_, String>("s3://b/gate".into())
        );
        assert_eq!("copies/gate".parse(), Ok(StorageLocation::Directory("copies/gate".into())));
        for invalid in ["s3://", "s3://key:secret@b/gate", "s3://b/../c", "gs://b"] {
            let error = invalid.parse::<StorageLocation>().unwrap_err();
            assert!(!error.contains("secret"), "{error}");
        }
    }
}
