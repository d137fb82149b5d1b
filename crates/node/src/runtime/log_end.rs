//! The last committed entry in the log, recorded in a separate file. A log that ends before it has certainly
//! lost committed data, as opposed to a torn write, so the node refuses to start.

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
const NOTE_EVERY: Duration = Duration::from_millis(500);

/// Returns the last entry that is committed and in this node's log.
pub fn committed_index(replication: &Replication) -> u64 {
    let view = replication.read(Consensus::view);
    view.durable_index.min(view.members[0].committed_index)
}

/// Keeps the file current. Only for a log that syncs every append.
pub async fn keep_current(data_dir: PathBuf, replication: Replication) {
    let mut noted = 0;
    loop {
        tokio::time::sleep(NOTE_EVERY).await;
        let (data_dir, index) = (data_dir.clone(), committed_index(&replication));
        if index > std::mem::replace(&mut noted, index) {
            // A failure only weakens the check, and the log itself reports a failing disk.
            drop(tokio::task::spawn_blocking(move || note(&data_dir, index)).await);
        }
    }
}

/// `index`: of an entry that is committed and durable here, so that no leader replaces it.
///
/// It is not synced: a smaller number, or none, is true as well, and only tells less.
pub fn note(data_dir: &Path, index: u64) -> Result<()> {
    let path = data_dir.join(FILE);
    let file = File::options().write(true).create(true).truncate(false).open(&path);
    let written = file.and_then(|file| file.write_all_at(format!("{index:020}\n").as_bytes(), 0));
    written.with_context(|| path.display().to_string())
}

/// Refuses a log that ends before what was noted.
pub fn check(data_dir: &Path, last_index: u64) -> Result<()> {
    let path = data_dir.join(FILE);
    let text = match fs::read(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        text => text.with_context(|| path.display().to_string())?,
    };
    let noted = String::from_utf8_lossy(&text).trim().parse().unwrap_or(0);
    ensure!(
        last_index >= noted,
        "the log ends at entry {last_index}, and this node has acknowledged {noted}: its end is damaged. If a \
         majority of its cluster is intact, start it with an empty data directory. Otherwise restore a backup, or \
         accept the loss of those entries by removing {}",
        path.display()
    );
    Ok(())
}
