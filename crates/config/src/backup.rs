//! The `[backup]` section, which configures continuous backup on the leader (docs/operations/backup.md). The
//! `backup` and `restore` commands share its syntax for storage locations.

use crate::{
    units,
    validation::{InvalidSetting, invalid, require},
};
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

/// Settings for `s3://` locations. Empty values fall back to the standard AWS environment variables.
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
    /// ID, ARN or alias of the KMS key that encrypts new objects.
    pub kms_key_id: String,
}

/// The storage location for backups or data lake files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StorageLocation {
    Directory(PathBuf),
    Bucket(BucketLocation),
}

/// A key prefix in a bucket, which Azure calls a container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BucketLocation {
    pub provider: StorageProvider,
    pub name: String,
    /// The literal prefix, without percent-encoding. It is empty or ends with `/`.
    pub prefix: String,
}

/// An object storage API.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StorageProvider {
    S3,
    Google,
    Azure,
}

impl StorageProvider {
    fn from_scheme(scheme: &str) -> Option<StorageProvider> {
        let all = [StorageProvider::S3, StorageProvider::Google, StorageProvider::Azure];
        all.into_iter().find(|provider| provider.scheme().eq_ignore_ascii_case(scheme))
    }

    fn scheme(self) -> &'static str {
        match self {
            StorageProvider::S3 => "s3",
            StorageProvider::Google => "gs",
            StorageProvider::Azure => "az",
        }
    }

    /// Returns the product name.
    pub fn name(self) -> &'static str {
        match self {
            StorageProvider::S3 => "Amazon S3",
            StorageProvider::Google => "Google Cloud Storage",
            StorageProvider::Azure => "Azure Blob Storage",
        }
    }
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

    pub(crate) fn check(&self) -> Result<(), InvalidSetting> {
        require!(
            ["backup.every_ms"],
            self.every_ms >= 10,
            "backup.every_ms must be at least \"10ms\" (the default is \"3s\")"
        );
        if !self.s3.endpoint.is_empty() {
            self.s3
                .endpoint
                .parse::<Url>()
                .map_err(|error| invalid!(["backup.s3.endpoint"], "backup.s3.endpoint {error}"))?;
        }
        Ok(())
    }
}

/// Deserializes a storage location. An empty string yields `None`.
pub(crate) fn optional_location<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<StorageLocation>, D::Error> {
    let text = String::deserialize(deserializer)?;
    if text.is_empty() {
        return Ok(None);
    }
    text.parse().map(Some).map_err(de::Error::custom)
}

/// An invalid storage location. The messages omit the URL, which may contain a secret.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum LocationError {
    #[error(
        "unsupported URL scheme; expected a directory, s3://BUCKET/PREFIX, \
         gs://BUCKET/PREFIX or az://CONTAINER/PREFIX"
    )]
    Scheme,
    #[error("invalid bucket name; use only letters, digits, '-', '_' and '.'")]
    BucketName,
    #[error("a prefix cannot contain control characters or the segments '.' and '..'")]
    Prefix,
    #[error("the URL cannot have a query; put a SAS token in AZURE_STORAGE_SAS_TOKEN")]
    Query,
    #[error(transparent)]
    Home(#[from] units::HomeError),
}

impl FromStr for StorageLocation {
    type Err = LocationError;

    fn from_str(text: &str) -> Result<StorageLocation, LocationError> {
        let (scheme, rest) = text.split_once(':').unwrap_or_default();
        // A mistyped URL, such as `s3:/bucket`, must not silently become a local directory.
        let resembles_url = text.contains("://") || (rest.starts_with('/') && !scheme.contains('/'));
        let (provider, rest) = match (StorageProvider::from_scheme(scheme), rest.strip_prefix("//")) {
            (Some(provider), Some(rest)) => (provider, rest),
            (None, _) if !resembles_url => {
                return Ok(StorageLocation::Directory(units::expand_home(text.into())?));
            }
            _ => return Err(LocationError::Scheme),
        };

        let (name, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
        if name.trim_matches('.').is_empty() || !name.bytes().all(is_allowed) {
            return Err(LocationError::BucketName);
        }

        let parts = prefix.split('/').filter(|part| !part.is_empty());
        if parts
            .clone()
            .any(|part| matches!(part, "." | "..") || part.bytes().any(|byte| byte.is_ascii_control()))
        {
            return Err(LocationError::Prefix);
        }
        if provider == StorageProvider::Azure && prefix.contains('?') {
            return Err(LocationError::Query);
        }

        let prefix = parts.flat_map(|part| [part, "/"]).collect();
        Ok(StorageLocation::Bucket(BucketLocation { provider, name: name.to_string(), prefix }))
    }
}

impl fmt::Display for StorageLocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            StorageLocation::Directory(path) => write!(f, "{}", path.display()),
            StorageLocation::Bucket(bucket) => write!(f, "{bucket}"),
        }
    }
}

impl fmt::Display for BucketLocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let BucketLocation { provider, name, prefix } = self;
        f.write_str(format!("{}://{name}/{prefix}", provider.scheme()).trim_end_matches('/'))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_storage_locations() {
        for (text, provider, prefix, shown) in [
            ("s3://b", StorageProvider::S3, "", "s3://b"),
            ("S3://b//gate/a%20?/", StorageProvider::S3, "gate/a%20?/", "s3://b/gate/a%20?"),
            ("gs://b/gate", StorageProvider::Google, "gate/", "gs://b/gate"),
            ("az://b/gate/", StorageProvider::Azure, "gate/", "az://b/gate"),
        ] {
            let bucket = BucketLocation { provider, name: "b".into(), prefix: prefix.into() };
            assert_eq!(bucket.to_string(), shown);
            assert_eq!(text.parse(), Ok(StorageLocation::Bucket(bucket)));
        }

        for directory in ["copies/gate", "s3", "backup-12:00", "./s3:/b"] {
            assert_eq!(directory.parse(), Ok(StorageLocation::Directory(directory.into())));
        }

        let buckets = ["s3://", "s3://key:secret@b/gate", "s3://b/../c", "az://b/c?sig=secret"];
        for invalid in buckets.into_iter().chain(["ftp://b", "s3:/b", "gs:b", "gcs:/b"]) {
            let error = invalid.parse::<StorageLocation>().unwrap_err().to_string();
            assert!(!error.contains("secret"), "{error}");
        }
    }
}
