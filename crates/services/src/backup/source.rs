//! The node's side of a backup: opens a consistent set of its own files at one moment and reads them at
//! leisure.
//!
//! An open file outlives its name, and the log does not write a lent one anew. So snapshots and the log go on
//! meanwhile, and what is replaced takes room on the disk until the backup is done.
//!
//! Runs on: a thread of its own, with low priority.

use super::protocol::{self, FileState, Offer, OfferedFile, Request};
use anyhow::{Context, Result, bail};
use std::{
    collections::BTreeMap,
    io::ErrorKind,
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};
use tollgate_cluster::{
    consensus::GROUP,
    disk::{Disk, DiskFile},
    log::{self, LogFiles},
    replica::FOUNDING_INDEX,
    snapshot,
};
use tollgate_config::limits;
use tollgate_node::runtime::{directory, log_thread, replication::Replication};
use tollgate_sys::clock;

/// The log thread answers between two rounds; a disk that takes longer to sync does not work.
const LEND_MAX: Duration = Duration::from_secs(30);
/// Two snapshots have to be finished between two operations for the files not to fit together.
const ATTEMPTS_MAX: u32 = 10;

/// What is to be sent: see the module.
pub struct Source {
    pub offer: Offer,
    files: Vec<Arc<dyn DiskFile>>,
    _log: LogFiles,
}

/// The files already in the backup, by name.
type ExistingFiles<'a> = BTreeMap<&'a str, &'a FileState>;

struct SnapshotFile {
    group: u32,
    index: u64,
    file: Arc<dyn DiskFile>,
}

impl Source {
    /// Opens everything. What was answered before this was called is in it. `request`: what need not be sent.
    pub fn open(
        data_dir: &Path,
        partitions: u16,
        replication: &Replication,
        cluster_start_ms: i64,
        disk: &dyn Disk,
        request: &Request,
    ) -> Result<Source> {
        let identity = directory::identity_for_backup(data_dir)?;
        // Only old data has one beside it.
        let schema = std::fs::read_to_string(data_dir.join("schema.sql")).unwrap_or_default();
        let held: ExistingFiles<'_> = request.files.iter().map(|file| (file.name.as_str(), file)).collect();
        for _ in 0..ATTEMPTS_MAX {
            let taken_us = clock::wall_us();
            // Snapshots first: none is ahead of the log (invariant 24).
            let snapshots = open_snapshots(disk, &data_dir.join("snapshots"))?;
            let log = lend_log(replication)?;
            let positions: Vec<_> = snapshots.iter().map(|found| (found.group, found.index)).collect();
            let start = log.starts.iter().find(|(group, _)| *group == GROUP).map_or(0, |&(_, index)| index);
            if !covers(start, partitions, &positions) {
                continue;
            }
            let (mut offered, mut files) = (Vec::new(), Vec::new());
            for segment in &log.segments {
                let name = log::segment_file_name(segment.number);
                offered.push(offer(name, &segment.file, segment.bytes, &held)?);
                files.push(segment.file.clone());
            }
            for SnapshotFile { group, index, file } in snapshots {
                offered.push(offer(snapshot::file_name(group, index), &file, file.len()?, &held)?);
                files.push(file);
            }
            let offer = Offer {
                version: protocol::VERSION,
                taken_us,
                partitions,
                cluster_start_ms,
                identity,
                schema,
                files: offered,
            };
            return Ok(Source { offer, files, _log: log });
        }
        bail!("snapshots follow each other too quickly for a backup: raise snapshot.log_bytes")
    }

    /// The offered file of that name.
    pub(super) fn file(&self, name: &str) -> Option<&dyn DiskFile> {
        let place = self.offer.files.iter().position(|offered| offered.file.name == name)?;
        Some(&*self.files[place])
    }

    /// Sends all of it, at most so many bytes a second (0: no limit). `send` waits until there is room;
    /// false: nobody listens any more.
    pub fn send(self, bytes_per_second: u64, send: &mut dyn FnMut(Vec<u8>) -> bool) {
        let offer = serde_json::to_vec(&self.offer).expect("an offer is texts and numbers");
        if !send(protocol::frame(&offer)) {
            return;
        }
        let mut pace = RateLimiter::new(bytes_per_second);
        for (file, offered) in self.files.iter().zip(&self.offer.files) {
            let mut from = offered.from;
            while from < offered.file.bytes {
                let bytes = (offered.file.bytes - from).min(limits::BACKUP_CHUNK_BYTES as u64);
                let mut chunk = vec![0; bytes as usize];
                if let Err(error) = file.read_at(from, &mut chunk) {
                    tracing::error!(%error, "a backup was ended: {} could not be read", offered.file.name);
                    send(protocol::failure(&format!("{} could not be read: {error}", offered.file.name)));
                    return;
                }
                if !send(protocol::frame(&chunk)) {
                    return;
                }
                from += bytes;
                pace.spend(bytes);
            }
        }
        if send(protocol::frame(&[])) {
            let ms = pace.started.elapsed().as_millis() as u64;
            tracing::info!(bytes = pace.spent, ms, "a backup was sent");
        }
    }
}

fn open_snapshots(disk: &dyn Disk, directory: &Path) -> Result<Vec<SnapshotFile>> {
    let mut found = Vec::new();
    let names = match disk.list(directory) {
        Ok(names) => names,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(found),
        Err(error) => return Err(error).with_context(|| format!("{}", directory.display())),
    };
    for name in names {
        let Some((group, index)) = snapshot::of_file_name(&name) else { continue };
        match disk.open(&directory.join(&name)) {
            Ok(file) => found.push(SnapshotFile { group, index, file }),
            // A newer one took its place; whether the rest is enough is seen later.
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => return Err(error).with_context(|| format!("{name} could not be opened")),
        }
    }
    Ok(found)
}

fn lend_log(replication: &Replication) -> Result<LogFiles> {
    let (sender, files) = crossbeam::channel::bounded(1);
    replication.ask_log(log_thread::Request::Lend(sender));
    files.recv_timeout(LEND_MAX).context("the log did not answer in time")
}

/// Whether each partition has a snapshot that reaches the start of a log that was cut.
fn covers(start: u64, partitions: u16, snapshots: &[(u32, u64)]) -> bool {
    let reaches = |partition| snapshots.iter().any(|&(of, index)| of == partition && index >= start);
    start <= FOUNDING_INDEX || (0..u32::from(partitions)).all(reaches)
}

/// A file, from where the backup's own copy of it ends, if it has one.
fn offer(
    name: String,
    file: &Arc<dyn DiskFile>,
    bytes: u64,
    held: &ExistingFiles<'_>,
) -> Result<OfferedFile> {
    let mark = |bytes| protocol::mark(bytes, &mut |at, buffer| file.read_at(at, buffer));
    let mut from = 0;
    if let Some(held) = held.get(name.as_str()).filter(|held| held.bytes <= bytes)
        && mark(held.bytes)? == held.mark
    {
        from = held.bytes;
    }
    Ok(OfferedFile { file: FileState { mark: mark(bytes)?, name, bytes }, from })
}

/// A limit on the read rate, which keeps the log's sync latency low.
pub(super) struct RateLimiter {
    bytes_per_second: u64,
    started: Instant,
    spent: u64,
}

impl RateLimiter {
    /// 0: no limit.
    pub(super) fn new(bytes_per_second: u64) -> RateLimiter {
        RateLimiter { bytes_per_second, started: clock::now(), spent: 0 }
    }

    pub(super) fn spend(&mut self, bytes: u64) {
        self.spent += bytes;
        if self.bytes_per_second == 0 {
            return;
        }
        let due = Duration::from_secs_f64(self.spent as f64 / self.bytes_per_second as f64);
        if let Some(ahead) = due.checked_sub(self.started.elapsed()) {
            std::thread::park_timeout(ahead);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::covers;

    #[test]
    fn a_log_that_was_cut_needs_a_snapshot_of_each_partition() {
        assert!(covers(1, 2, &[]), "the log has all of it");
        assert!(covers(7, 2, &[(0, 7), (1, 8)]));
        assert!(covers(7, 1, &[(0, 3), (0, 9)]));
        assert!(!covers(7, 2, &[(0, 6), (1, 9)]), "it was cut for one that was finished since");
    }
}
