//! Blocking access to Amazon S3, Google Cloud Storage and Azure Blob Storage, shared by backups and the
//! Parquet export (docs/operations/object-storage.md). The implementation requires the `cloud` feature.

#[cfg(feature = "cloud")]
mod cloud;

#[cfg(not(feature = "cloud"))]
mod cloud {
    use super::*;

    pub(super) fn open(location: &BucketLocation, _: &S3Config, _: Retries) -> Result<Box<dyn Bucket>> {
        anyhow::bail!(tollgate_sys::feature::missing(location.provider.name(), "cloud"))
    }
}

use anyhow::{Context, Result};
use bytes::Bytes;
use std::{io::Write, sync::Arc};
use tollgate_config::{BucketLocation, S3Config};
use tollgate_sys::stop::StopSignal;

/// The store's confirmation that a file does not exist. Other errors imply nothing about the file.
#[derive(Debug, thiserror::Error)]
#[error("the file is missing")]
pub struct NotFound;

/// The store's refusal to delete a file, for example because of a retention policy.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Protected(pub String);

/// A bucket or backup directory. Names are ASCII strings of the form `directory/file`, and files are at most
/// a few megabytes.
pub trait Target: Sync {
    /// Writes a file atomically and durably. Callers overwrite a file only if it is corrupt or has identical
    /// content.
    fn put(&self, name: &str, content: &[u8]) -> Result<()>;
    /// Reads a file. The error wraps [`NotFound`] if the file does not exist.
    fn get(&self, name: &str) -> Result<Bytes>;
    /// Returns the names and sizes of the files in a directory, sorted by name.
    fn list(&self, subdirectory: &str) -> Result<Vec<(String, u64)>>;
    /// Deletes a file if it exists. The error wraps [`Protected`] if the store refuses.
    fn delete(&self, name: &str) -> Result<()>;
    /// Returns the location for use in messages.
    fn describe(&self) -> String;
    /// Returns the preferred number of concurrent requests.
    fn parallel_requests(&self) -> usize {
        1
    }
}

/// The objects under a prefix in a bucket.
pub trait Bucket: Target {
    /// Starts an object of any size, which is uploaded as it is written.
    fn create(&self, directory: &str, name: &str) -> Result<Box<dyn NewFile + '_>>;
}

/// A file that is invisible to readers until it is published. Dropping it discards the content.
pub trait NewFile: Write + Send {
    /// Makes the file visible atomically and durably. Returns `false`, and changes nothing, if a file with
    /// the same name exists.
    fn publish(self: Box<Self>) -> Result<bool>;
}

/// The retry policy for transient failures, such as throttling and lost connections.
pub enum Retries {
    /// Retries for a minute, because a failure ends the command.
    Command,
    /// Retries briefly, because the caller reports the failure and tries again. If there is a stop signal, it
    /// cancels requests in flight.
    Background(Option<Arc<StopSignal>>),
}

/// Validates the settings and creates a client, without contacting the store.
pub fn open(location: &BucketLocation, s3: &S3Config, retries: Retries) -> Result<Box<dyn Bucket>> {
    cloud::open(location, s3, retries).with_context(|| format!("cannot use {location}"))
}

/// Rejects a location that this build does not support.
pub fn check_features(location: &BucketLocation) -> Result<()> {
    anyhow::ensure!(
        cfg!(feature = "cloud"),
        tollgate_sys::feature::missing(location.provider.name(), "cloud")
    );
    Ok(())
}
