//! How far a member's log goes at least, noted beside the log. A damaged end of the log looks like a write
//! that a crash has torn, and is cut off. A member that so forgets what it acknowledged can elect a leader
//! without it. Never knows: what is in the log.

use anyhow::{Context, Result, ensure};
use std::{
    fs::{self, File},
    io,
    os::unix::fs::FileExt,
    path::Path,
};

const FILE: &str = "log-end";

/// `index`: of an entry that is committed and durable here, so that no leader replaces it.
///
/// It is not synced: a smaller number, or none, is true as well, and only tells less.
pub(crate) fn note(data_dir: &Path, index: u64) -> Result<()> {
    let path = data_dir.join(FILE);
    let file = File::options().write(true).create(true).truncate(false).open(&path);
    let written = file.and_then(|file| file.write_all_at(format!("{index:020}\n").as_bytes(), 0));
    written.with_context(|| path.display().to_string())
}

/// Refuses a log that ends before what was noted.
pub(crate) fn check(data_dir: &Path, last_index: u64) -> Result<()> {
    let path = data_dir.join(FILE);
    let text = match fs::read(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        text => text.with_context(|| path.display().to_string())?,
    };
    let noted = String::from_utf8_lossy(&text).trim().parse().unwrap_or(0);
    ensure!(
        last_index >= noted,
        "the log ends at entry {last_index}, and this member has acknowledged {noted}: its end is damaged. If a \
         majority runs without this node, empty its directory: it joins anew and gets all data. Only if the others \
         are lost, and those decisions with them, remove {}",
        path.display()
    );
    Ok(())
}
