//! Raises the format version of a data directory, which stops the previous release from opening it, restoring
//! its backups or connecting to the node.
//!
//! The leader raises its version once all members support it. A follower raises its own when it reads that
//! version in a greeting, and so before it receives anything else on that connection. The leader writes data
//! of the new version only after it has closed the connections on which it sent the old one.

use super::directory;
use anyhow::{Context, Result};
use parking_lot::Mutex;
use std::path::{Path, PathBuf};
use tokio::sync::watch;
use tollgate_cluster::FORMAT_VERSION;

/// The format version of the running node's data directory.
pub struct FormatVersion {
    data_dir: PathBuf,
    /// The durable version. Each receiver stands for a connection that may have announced an older one.
    version: watch::Sender<u32>,
    /// Held while the identity is rewritten.
    writing: Mutex<()>,
}

impl FormatVersion {
    /// Reads the version of an open data directory.
    pub fn read(data_dir: &Path) -> Result<FormatVersion> {
        Ok(FormatVersion {
            data_dir: data_dir.to_path_buf(),
            version: watch::Sender::new(directory::format_version(data_dir)?),
            writing: Mutex::default(),
        })
    }

    pub fn get(&self) -> u32 {
        *self.version.borrow()
    }

    /// Durably raises the version to [`FORMAT_VERSION`], unless it is already that.
    ///
    /// # Errors
    ///
    /// Fails if the identity cannot be written, for example because the disk is full.
    pub fn raise(&self) -> Result<()> {
        let _writing = self.writing.lock();
        if self.get() < FORMAT_VERSION {
            directory::write_format_version(&self.data_dir).with_context(|| {
                format!("cannot raise the format version of {} to {FORMAT_VERSION}", self.data_dir.display())
            })?;

            self.version.send_replace(FORMAT_VERSION);
            tracing::info!(
                "the data has format version {FORMAT_VERSION}, so earlier releases cannot open it"
            );
        }

        Ok(())
    }

    /// Returns whether the node may write data that the previous release would misread.
    pub fn is_active(&self) -> bool {
        self.get() == FORMAT_VERSION && self.version.receiver_count() == 0
    }

    /// Runs an outgoing connection, including its greeting. Drops it and returns `None` if the version is
    /// raised in the meantime.
    pub(crate) async fn until_raised<T>(&self, connection: impl Future<Output = T>) -> Option<T> {
        if self.get() == FORMAT_VERSION {
            return Some(connection.await);
        }

        let mut version = self.version.subscribe();
        tokio::select! {
            biased;
            _ = version.wait_for(|version| *version == FORMAT_VERSION) => None,
            outcome = connection => Some(outcome),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{fs, future::pending};

    #[tokio::test]
    async fn version_is_active_once_it_is_durable_and_old_connections_are_closed() {
        let temporary = tempfile::tempdir().unwrap();
        let path = temporary.path();
        let identity =
            |version| format!("version = {version}\npartitions = 2\ncluster_start_ms = 5\nepoch = 3\n");
        fs::write(path.join("identity.toml"), identity(17)).unwrap();

        let format = FormatVersion::read(path).unwrap();
        assert_eq!(format.until_raised(async { 7 }).await, Some(7));

        // A directory in place of the temporary file makes the write fail.
        fs::create_dir(path.join("identity.tmp")).unwrap();
        assert!(format.raise().is_err());
        assert_eq!((format.get(), format.is_active()), (17, false));

        fs::remove_dir(path.join("identity.tmp")).unwrap();
        let connection = format.until_raised(async {
            format.raise().unwrap();
            assert!(!format.is_active());
            pending::<()>().await;
        });

        assert_eq!(connection.await, None);
        assert!(format.is_active());
        assert_eq!(fs::read_to_string(path.join("identity.toml")).unwrap(), identity(FORMAT_VERSION));
    }
}
