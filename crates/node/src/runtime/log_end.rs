//! Records the index of the last committed entry in a file outside the WAL.
//!
//! This distinguishes data loss from a torn write: a WAL that ends before the recorded index has lost
//! committed entries, and the node does not start.

use super::replication::Replication;
use anyhow::{Context, Result, ensure};
use std::{
    fs::{self, File},
    io,
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    time::Duration,
};
use tollgate_cluster::consensus::Consensus;

const FILE: &str = "log-end";
const RECORD_INTERVAL: Duration = Duration::from_millis(500);

/// Returns the last entry that is committed and in this node's log.
pub fn committed_index(replication: &Replication) -> u64 {
    let view = replication.read(Consensus::view);
    view.durable_index.min(view.members[0].committed_index)
}

/// Updates the file periodically. Use it only if the WAL syncs every append.
pub async fn keep_current(data_dir: PathBuf, replication: Replication) {
    let mut recorded = 0;
    loop {
        tokio::time::sleep(RECORD_INTERVAL).await;
        let data_dir = data_dir.clone();
        let index = committed_index(&replication);
        if index > recorded {
            // A failure only weakens the check, and the log itself reports a failing disk.
            let _ = tokio::task::spawn_blocking(move || record(&data_dir, index)).await;
        }
        recorded = index;
    }
}

/// Records `index`, which must be committed and locally durable so that no leader can replace the entry.
///
/// The file is not synced, because an older or missing value only weakens the check.
pub fn record(data_dir: &Path, index: u64) -> Result<()> {
    let path = data_dir.join(FILE);
    // A fixed-width overwrite needs no truncation, which would briefly leave the file empty.
    let file = File::options().write(true).create(true).truncate(false).open(&path);
    let written = file.and_then(|file| file.write_all_at(format!("{index:020}\n").as_bytes(), 0));
    written.with_context(|| path.display().to_string())
}

/// Fails if `last_index`, the end of the WAL, is before the recorded index.
pub fn check(data_dir: &Path, last_index: u64) -> Result<()> {
    let path = data_dir.join(FILE);
    let text = match fs::read(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        text => text.with_context(|| path.display().to_string())?,
    };

    let recorded = String::from_utf8_lossy(&text).trim().parse().unwrap_or(0);
    ensure!(
        last_index >= recorded,
        "the end of the log is corrupt: it ends at entry {last_index}, but this node has acknowledged \
         entry {recorded}. If a quorum of the cluster is intact, start this node with an empty data \
         directory. Otherwise restore a backup, or accept the loss of those entries by removing {}",
        path.display()
    );

    Ok(())
}
