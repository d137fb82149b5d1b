//! The node's side of a backup. It opens a consistent set of snapshots and log segments, then streams them on
//! a dedicated low-priority thread.
//!
//! Open files remain readable after deletion, and the log does not recycle segments that a backup has
//! borrowed. Logging and snapshots can therefore continue, but the disk space of obsolete files is not freed
//! until the backup ends. Data files are too numerous to hold open, so it leases those that it must copy.

use crate::protocol::{self, FileState, Offer, OfferedFile, Request};
use anyhow::{Context, Result, bail};
use std::{
    collections::BTreeMap,
    io::{self, ErrorKind},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tollgate_cluster::{
    consensus::GROUP,
    log::{self, LogFiles, Position},
    replica::FOUNDING_INDEX,
    snapshot,
};
use tollgate_config::limits;
use tollgate_disk::{DataFile, Disk, DiskFile, RealDisk, data_file_name};
use tollgate_lsm::Lease;
use tollgate_node::{
    background::RateLimiter,
    runtime::{
        directory,
        disk_tier::{self, DiskTier},
        replication::Replication,
    },
};
use tollgate_sys::{clock, stop::StopSignal};

/// Timeout for borrowing the segments. The log thread responds between rounds, so only a failing disk takes
/// this long.
const BORROW_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum number of attempts to open a consistent set of files. An attempt fails only if two snapshots
/// complete between opening the snapshots and borrowing the log.
const ATTEMPTS_MAX: u32 = 10;

/// A consistent set of open files, ready to be backed up.
pub struct Source {
    pub offer: Offer,
    files: BTreeMap<String, Arc<dyn DiskFile>>,
    /// The partition and checksum of each data file, according to the snapshots.
    data_files: BTreeMap<String, (u32, DataFile)>,
    tier: Arc<DiskTier>,
    /// The directory of the data files.
    directory: PathBuf,
    leases: Vec<Lease>,
    /// A committed entry that the offered log contains.
    pub(crate) committed: Option<Position>,
    replication: Replication,
    log: LogFiles,
}

/// The files already in the backup, by name.
type ExistingFiles<'a> = BTreeMap<&'a str, &'a FileState>;

struct SnapshotFile {
    group: u32,
    index: u64,
    file: Arc<dyn DiskFile>,
}

impl Source {
    /// Opens files that contain every transaction acknowledged before this call. `request` lists the data
    /// that does not need to be sent.
    pub fn open(
        data_dir: &Path,
        tier: &Arc<DiskTier>,
        partitions: u16,
        replication: &Replication,
        cluster_start_ms: i64,
        request: &Request,
    ) -> Result<Source> {
        let existing: ExistingFiles<'_> =
            request.files.iter().map(|file| (file.name.as_str(), file)).collect();
        for _ in 0..ATTEMPTS_MAX {
            let taken_us = clock::wall_us();
            let directory = data_dir.join("snapshots");
            let pin = RealDisk.create_dir(&directory).and_then(|()| disk_tier::pin_files(&directory));
            let _pin = pin.with_context(|| format!("cannot lock {}", directory.display()))?;

            // Open the snapshots first, so that none is ahead of the log (invariant 24).
            let snapshots = open_snapshots(&RealDisk, &directory)?;
            let committed = replication.read(|consensus| {
                let (index, _) = consensus.committed_and_last_index();
                consensus.term_of(index).map(|term| Position { term, index })
            });
            let log =
                replication.borrow_log(BORROW_TIMEOUT).context("timed out waiting for the log thread")?;

            let positions: Vec<_> = snapshots.iter().map(|found| (found.group, found.index)).collect();
            let start = log.starts.iter().find(|(group, _)| *group == GROUP).map_or(0, |&(_, index)| index);
            if !covers(start, partitions, &positions) {
                continue;
            }

            let mut offered = Vec::new();
            let mut files = BTreeMap::new();
            for segment in &log.segments {
                let name = log::segment_file_name(segment.number);
                offered.push(offer(name.clone(), &segment.file, segment.bytes, &existing)?);
                files.insert(name, segment.file.clone());
            }

            // The version is read last, because it is raised before the files get data that needs it.
            let (version, identity) = directory::identity_for_backup(data_dir)?;
            let offer = Offer {
                version,
                taken_us,
                partitions,
                cluster_start_ms,
                identity,
                files: offered,
                awaits_promotion: false,
            };

            let mut source = Source {
                offer,
                files,
                data_files: BTreeMap::new(),
                tier: tier.clone(),
                directory,
                leases: Vec::new(),
                committed,
                replication: replication.clone(),
                log,
            };
            source.add_data_files(&snapshots, &existing)?;
            for SnapshotFile { group, index, file } in snapshots {
                let name = snapshot::file_name(group, index);
                source.offer.files.push(self::offer(name.clone(), &file, file.len()?, &existing)?);
                source.files.insert(name, file);
            }

            return Ok(source);
        }

        bail!("snapshots are too frequent to take a consistent backup; increase snapshot.log_bytes")
    }

    /// Offers the data files of `snapshots`, and leases those to be copied. The directory must be pinned.
    fn add_data_files(&mut self, snapshots: &[SnapshotFile], existing: &ExistingFiles<'_>) -> Result<()> {
        for SnapshotFile { group, index, file } in snapshots {
            let files = match snapshot::read_header(&**file) {
                // Verification reports a corrupt snapshot, and a restore uses the previous one.
                Err(error) if matches!(error.kind(), ErrorKind::InvalidData | ErrorKind::UnexpectedEof) => {
                    continue;
                }
                head => {
                    head.with_context(|| format!("cannot read {}", snapshot::file_name(*group, *index)))?
                        .files
                }
            };

            for file in files {
                self.data_files.insert(data_file_name(*group, file.id), (*group, file));
            }
        }

        for (name, &(_, DataFile { id, bytes, .. })) in &self.data_files {
            // The name of a data file identifies its content.
            if let Some(&file) = existing.get(name.as_str()).filter(|file| file.bytes == bytes) {
                self.offer.files.push(OfferedFile { file: file.clone(), from: bytes });
                continue;
            }

            // An unreadable file fails when it is copied, so that it does not keep the log from being copied.
            let opened = RealDisk.open(&self.directory.join(name)).ok();
            let offered = opened.and_then(|file| offer(name.clone(), &file, bytes, existing).ok());
            let unreadable =
                || OfferedFile { file: FileState { name: name.clone(), bytes, mark: 0 }, from: 0 };
            self.offer.files.push(offered.unwrap_or_else(unreadable));
            self.leases.push(self.tier.files.lease(id));
        }

        Ok(())
    }

    /// Returns the segment number and offset at which the log continues after `position`, if it does.
    pub(crate) fn locate_successor(&self, position: Position) -> Option<(u64, u64)> {
        let term = self.replication.read(|consensus| consensus.term_of(position.index));
        if term != Some(position.term) || self.committed?.index < position.index {
            return None;
        }

        self.log.locate(GROUP, position.index + 1)
    }

    /// Verifies an offered snapshot or data file. A corrupt data file is also reported for repair.
    pub(crate) fn check(&self, FileState { name, bytes, .. }: &FileState) -> Result<()> {
        if let Some(&(partition, file)) = self.data_files.get(name) {
            return Ok(self.tier.verify(partition, file)?);
        }

        snapshot::check(&mut FileReader { file: &*self.files[name], offset: 0, end: *bytes })??;
        Ok(())
    }

    /// Reads part of an offered file.
    pub(crate) fn read(&self, name: &str, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        match self.files.get(name) {
            Some(file) => file.read_at(offset, buffer),
            None => RealDisk.open(&self.directory.join(name))?.read_at(offset, buffer),
        }
    }

    /// Sends the offer and the file data at up to `bytes_per_second` (0 means unlimited). `send` may block
    /// for backpressure, and returns `false` if the client has disconnected.
    pub fn send(self, bytes_per_second: u64, send: &mut dyn FnMut(Vec<u8>) -> bool) {
        let offer = serde_json::to_vec(&self.offer).expect("an offer contains only strings and numbers");
        if !send(protocol::frame(&offer)) {
            return;
        }

        // Only the client ends this backup.
        let stop = StopSignal::default();
        let started = clock::now();
        let mut limiter = RateLimiter::new(bytes_per_second, &stop);
        for offered in &self.offer.files {
            let mut from = offered.from;
            while from < offered.file.bytes {
                let bytes = (offered.file.bytes - from).min(limits::BACKUP_CHUNK_BYTES as u64);
                let mut chunk = vec![0; bytes as usize];
                if let Err(error) = self.read(&offered.file.name, from, &mut chunk) {
                    tracing::error!(%error, "backup aborted: cannot read {}", offered.file.name);
                    send(protocol::failure(&format!("cannot read {}: {error}", offered.file.name)));
                    return;
                }

                if !send(protocol::frame(&chunk)) {
                    return;
                }

                from += bytes;
                limiter.spend(bytes).expect("the signal is never set");
            }
        }

        if send(protocol::frame(&[])) {
            let ms = started.elapsed().as_millis() as u64;
            tracing::info!(bytes = limiter.spent_bytes(), ms, "backup sent");
        }
    }
}

/// A sequential reader of an open file.
struct FileReader<'a> {
    file: &'a dyn DiskFile,
    offset: u64,
    end: u64,
}

impl io::Read for FileReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let bytes = (self.end - self.offset).min(buffer.len() as u64);
        self.file.read_at(self.offset, &mut buffer[..bytes as usize])?;
        self.offset += bytes;
        Ok(bytes as usize)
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
        let Some((group, index)) = snapshot::parse_file_name(&name) else { continue };
        match disk.open(&directory.join(&name)) {
            Ok(file) => found.push(SnapshotFile { group, index, file }),
            // The file was deleted because a newer snapshot replaced it. The caller checks whether the
            // remaining snapshots suffice.
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => return Err(error).with_context(|| format!("cannot open {name}")),
        }
    }

    Ok(found)
}

/// Returns whether the log is complete or every partition has a snapshot at or after the log's `start` index.
fn covers(start: u64, partitions: u16, snapshots: &[(u32, u64)]) -> bool {
    let reaches = |partition| snapshots.iter().any(|&(group, index)| group == partition && index >= start);
    start <= FOUNDING_INDEX || (0..u32::from(partitions)).all(reaches)
}

/// Builds the offer entry for a file, skipping any prefix that the backup already has.
fn offer(
    name: String,
    file: &Arc<dyn DiskFile>,
    bytes: u64,
    existing: &ExistingFiles<'_>,
) -> Result<OfferedFile> {
    let mark = |bytes| protocol::fingerprint(bytes, &mut |offset, buffer| file.read_at(offset, buffer));
    let mut from = 0;
    if let Some(existing) = existing.get(name.as_str()).filter(|existing| existing.bytes <= bytes)
        && mark(existing.bytes)? == existing.mark
    {
        from = existing.bytes;
    }

    Ok(OfferedFile { file: FileState { mark: mark(bytes)?, name, bytes }, from })
}

#[cfg(test)]
mod tests {
    use super::covers;

    #[test]
    fn compacted_log_requires_a_snapshot_of_each_partition() {
        assert!(covers(1, 2, &[]), "a complete log needs no snapshots");
        assert!(covers(7, 2, &[(0, 7), (1, 8)]));
        assert!(covers(7, 1, &[(0, 3), (0, 9)]));
        assert!(!covers(7, 2, &[(0, 6), (1, 9)]), "the log was compacted past the snapshot of partition 0");
    }
}
