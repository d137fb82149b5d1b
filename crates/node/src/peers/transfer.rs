//! Snapshot transfer to a node that is too far behind to catch up from the log.
//!
//! Transfers run outside Raft, and are rate-limited and resumable. The sender offers a file, the receiver
//! replies with the number of bytes it already has, and the rest follows in chunks. The snapshot thread
//! verifies the file before it is used.
//!
//! If the snapshot lists data files, the receiver then requests each one that it lacks, by ID.

use super::link::{self, Link};
use crate::runtime::{disk_tier, snapshot_files::SnapshotDirectory, snapshot_thread::Request};
use anyhow::{Context, Result, ensure};
use crossbeam::channel::Sender;
use serde::{Deserialize, Serialize};
use std::{
    io,
    ops::Range,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tokio::{
    sync::oneshot,
    task::spawn_blocking,
    time::{sleep_until, timeout},
};
use tollgate_cluster::snapshot;
use tollgate_disk::{DataFile, DiskFile, parse_data_file_name};
use tollgate_engine::call::PartitionId;
use tollgate_sys::clock;

const CHUNK_BYTES: u64 = 1 << 20;
/// Timeout for each message from the peer.
const RECEIVE_TIMEOUT: Duration = Duration::from_secs(10);
/// File name suffix of an incomplete download.
const PART_SUFFIX: &str = ".part";

#[derive(Serialize, Deserialize)]
struct FileOffer {
    name: String,
    bytes: u64,
    /// The total size of the data files that the snapshot lists.
    data_bytes: u64,
}

/// The error for a partition that does not fit on this node's disk.
#[derive(Debug, thiserror::Error)]
#[error(
    "the disk has no space for {bytes} bytes of partition {partition}; shorten a TTL or enlarge the disk"
)]
pub(super) struct NoSpace {
    partition: PartitionId,
    bytes: u64,
}

/// A snapshot file that is fully downloaded but not yet verified.
pub(super) struct Download {
    partition: PartitionId,
    pub(super) path: PathBuf,
}

pub(super) struct Transfers {
    pub(super) snapshots: SnapshotDirectory,
    pub(super) snapshot_requests: Sender<Request>,
    /// Rate limit for sending, or 0 for no limit.
    pub(super) bytes_per_second: u64,
}

impl Transfers {
    pub(super) async fn send(&self, partition: PartitionId, mut link: Link) -> Result<()> {
        let snapshots = self.snapshots.clone();
        // An open file stays readable even if a newer snapshot replaces it during the transfer.
        let open = move || -> Result<_> {
            let name = snapshots.newest_name(partition)?;
            let file = snapshots.disk.open(&snapshots.path.join(&name))?;
            let data_files = snapshot::read_header(&*file)?.files;
            // Data files are opened later, so leases must keep them from being collected.
            let leases: Vec<_> = data_files.iter().map(|file| snapshots.tier.files.lease(file.id)).collect();
            let data_bytes = data_files.iter().map(|file| file.bytes).sum();
            Ok((FileOffer { name, bytes: file.len()?, data_bytes }, file, data_files, leases))
        };

        let (offer, file, data_files, _leases) = spawn_blocking(open).await??;
        link.send_json(&offer).await?;
        let from: u64 = timeout(RECEIVE_TIMEOUT, link.receive_json()).await??;
        self.send_range(file, from..offer.bytes, &mut link).await?;

        // There is no timeout, because the receiver verifies the files that it has. TCP keepalive detects a
        // dead peer.
        while !data_files.is_empty()
            && let Some(id) = link.receive_json::<Option<u64>>().await?
        {
            let wanted = *data_files.iter().find(|file| file.id == id).context("unknown data file")?;
            let tier = self.snapshots.tier.clone();
            let open = move || {
                // The receiver verifies the file too, but only this node can repair it.
                tier.verify(partition.into(), wanted)?;
                tier.files.disk.open(&tier.files.path(partition.into(), id))
            };
            let file = spawn_blocking(open).await??;
            self.send_range(file, 0..wanted.bytes, &mut link).await?;
        }

        Ok(())
    }

    async fn send_range(&self, file: Arc<dyn DiskFile>, range: Range<u64>, link: &mut Link) -> Result<()> {
        let started = clock::now();
        let Range { start: from, end } = range;
        for offset in (from..end).step_by(CHUNK_BYTES as usize) {
            let file = file.clone();
            let bytes = CHUNK_BYTES.min(end - offset) as usize;
            let read = move || {
                let mut message = Vec::new();
                link::put_message(&mut message, |out| out.resize(out.len() + bytes, 0));
                let start = message.len() - bytes;
                file.read_at(offset, &mut message[start..]).map(|()| message)
            };

            link.send(&spawn_blocking(read).await??).await?;
            let due_us = ((offset - from) * 1_000_000).checked_div(self.bytes_per_second).unwrap_or(0);
            sleep_until((started + Duration::from_micros(due_us)).into()).await;
        }

        Ok(())
    }

    /// Returns the partitions that have no local snapshot at or after `index`.
    pub(super) async fn partitions_behind(&self, index: u64) -> Result<Vec<PartitionId>> {
        self.call_snapshot_thread(|reply| Request::ListBehind(index, reply)).await
    }

    /// Downloads a snapshot file. `in_use` is the previous download, which is still being loaded and must not
    /// be deleted.
    pub(super) async fn receive(
        &self,
        partition: PartitionId,
        member: u64,
        in_use: Option<PathBuf>,
        mut link: Link,
    ) -> Result<Download> {
        let FileOffer { name, bytes, data_bytes } = timeout(RECEIVE_TIMEOUT, link.receive_json()).await??;
        ensure!(snapshot::parse_file_name(&name).is_some(), "invalid snapshot file name {name:?}");

        // A partial download would only keep the disk full.
        let snapshots = self.snapshots.clone();
        let local_bytes = spawn_blocking(move || partition_bytes(&snapshots, partition)).await??;
        let bytes_max = self.snapshots.tier.space.download_bytes_max(local_bytes);
        ensure!(bytes + data_bytes <= bytes_max, NoSpace { partition, bytes: bytes + data_bytes });
        self.make_space(partition, bytes, Vec::new()).await?;

        // Files with the same name on different members hold the same rows but different bytes, so resume
        // only from the same member.
        let name = format!("{name}.{member}{PART_SUFFIX}");
        let snapshots = self.snapshots.clone();
        let path = self.snapshots.path.join(&name);
        let (file, offset) =
            spawn_blocking(move || open_part(&snapshots, &name, in_use.as_deref())).await??;

        tracing::info!(partition, bytes, from = offset, "fetching a snapshot");
        link.send_json(&offset).await?;
        receive_range(file.clone(), offset..bytes, &mut link).await?;

        if let Err(error) = self.receive_data_files(partition, file, &mut link).await {
            // The sender may have rewritten the snapshot with other files since an earlier attempt.
            let disk = self.snapshots.disk.clone();
            spawn_blocking(move || disk.remove(&path)).await??;
            return Err(error);
        }

        Ok(Download { partition, path })
    }

    /// Downloads the data files of a snapshot, except for those of which this node has an intact copy.
    async fn receive_data_files(
        &self,
        partition: PartitionId,
        snapshot: Arc<dyn DiskFile>,
        link: &mut Link,
    ) -> Result<()> {
        let listed = spawn_blocking(move || snapshot::read_header(&*snapshot)).await??.files;
        if listed.is_empty() {
            return Ok(());
        }

        let tier = &self.snapshots.tier;
        // No local snapshot lists these files yet, so they would otherwise count as garbage.
        tier.expect_files(partition, &listed);

        self.make_space(partition, 0, listed.clone()).await?;

        let mut fetched = 0;
        for &file in &listed {
            if self.receive_data_file(partition, file, link).await? {
                fetched += 1;
            }
        }

        // The files' names must be durable before the snapshot that lists them is adopted (invariant 16).
        let files = tier.files.clone();
        spawn_blocking(move || files.disk.sync_dir(&files.directory)).await??;
        tracing::info!(partition, fetched, reused = listed.len() - fetched, "received data files");
        Ok(link.send_json(&None::<u64>).await?)
    }

    /// Ensures that a snapshot file and the missing data `files` fit, if necessary in place of local ones.
    async fn make_space(&self, partition: PartitionId, file_bytes: u64, files: Vec<DataFile>) -> Result<()> {
        let tier = &self.snapshots.tier;
        let sizes =
            Vec::from_iter(files.iter().map(|file| (tier.files.path(partition.into(), file.id), file.bytes)));
        let measure =
            move || sizes.iter().map(|(path, bytes)| bytes.saturating_sub(length(path))).sum::<u64>();
        let bytes = file_bytes + spawn_blocking(measure).await?;
        if bytes <= tier.space.free_bytes() {
            return Ok(());
        }

        let discarded = self.call_snapshot_thread(|reply| Request::Discard(partition, files, reply)).await?;
        discarded.context(NoSpace { partition, bytes })?;
        ensure!(bytes <= tier.space.free_bytes(), NoSpace { partition, bytes });
        Ok(())
    }

    /// Returns whether the file had to be downloaded.
    async fn receive_data_file(
        &self,
        partition: PartitionId,
        file: DataFile,
        link: &mut Link,
    ) -> Result<bool> {
        let path = self.snapshots.tier.files.path(partition.into(), file.id);
        let verify = || {
            let disk = self.snapshots.disk.clone();
            let path = path.clone();
            // An earlier process may have written the file without syncing it.
            spawn_blocking(move || {
                disk_tier::verify_file(&*disk, &path, file).and_then(|()| disk.open(&path)?.sync())
            })
        };

        if verify().await?.is_ok() {
            return Ok(false);
        }

        // A name identifies its content, so a partial or corrupt copy can be overwritten in place.
        let tier = self.snapshots.tier.clone();
        let target = path.clone();
        let open = move || {
            // Creating an existing file would truncate it, and the current tree may be using it.
            let copy = match tier.files.disk.open(&target) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => tier.files.disk.create(&target)?,
                opened => opened?,
            };
            copy.set_len(file.bytes).map(|()| copy)
        };

        let copy = spawn_blocking(open).await??;
        link.send_json(&file.id).await?;
        receive_range(copy, 0..file.bytes, link).await?;
        verify().await?.context("the other node sent a corrupt data file")?;
        Ok(true)
    }

    /// Loads a downloaded snapshot into its partition. The snapshot must be at or after `index`. On failure,
    /// the file is deleted.
    pub(super) async fn adopt(&self, Download { partition, path }: Download, index: u64) -> Result<()> {
        let file = path.clone();
        let adopted =
            self.call_snapshot_thread(|outcome| Request::Adopt { partition, index, file, outcome }).await?;
        if adopted.is_err() {
            // Otherwise, the next attempt would resume the same bad file.
            let disk = self.snapshots.disk.clone();
            spawn_blocking(move || disk.remove(&path)).await??;
        }

        adopted
    }

    pub(super) async fn call_snapshot_thread<T>(
        &self,
        request: impl FnOnce(oneshot::Sender<T>) -> Request,
    ) -> Result<T> {
        let (reply, response) = oneshot::channel();
        // If the send fails, `reply` is dropped and the `await` below returns an error.
        let _ = self.snapshot_requests.send(request(reply));
        response.await.context("the node is shutting down")
    }
}

fn length(path: &Path) -> u64 {
    path.metadata().map_or(0, |metadata| metadata.len())
}

/// Returns the total size of a partition's snapshots and data files.
fn partition_bytes(snapshots: &SnapshotDirectory, partition: PartitionId) -> io::Result<u64> {
    let mut names = snapshots.disk.list(&snapshots.path)?;
    names.retain(|name| {
        let parsed = parse_data_file_name(name).or_else(|| snapshot::parse_file_name(name));
        parsed.is_some_and(|(group, _)| group == u32::from(partition))
    });

    Ok(names.iter().map(|name| length(&snapshots.path.join(name))).sum())
}

/// Writes the next chunks from `link` to a range of `file`, and syncs it.
async fn receive_range(file: Arc<dyn DiskFile>, range: Range<u64>, link: &mut Link) -> Result<()> {
    let mut offset = range.start;
    while offset < range.end {
        let file = file.clone();
        let chunk = timeout(RECEIVE_TIMEOUT, link.receive(CHUNK_BYTES as usize)).await??;
        let end = offset + chunk.len() as u64;
        let write = move || {
            file.write_at(offset, &chunk)?;
            // A single large sync at the end would stall WAL writes. After a failed sync the chunk is
            // readable but not durable, so the next attempt must not find it.
            file.sync().or_else(|error| file.set_len(offset).and(Err(error)))
        };
        spawn_blocking(write).await??;
        offset = end;
    }

    Ok(spawn_blocking(move || file.sync()).await??)
}

/// Opens or creates a partial download and returns it with its length. Deletes all other partial downloads
/// except `in_use`.
fn open_part(
    snapshots: &SnapshotDirectory,
    name: &str,
    in_use: Option<&Path>,
) -> io::Result<(Arc<dyn DiskFile>, u64)> {
    let SnapshotDirectory { disk, path, .. } = snapshots;
    let others = disk.list(path)?.into_iter().filter(|other| other.ends_with(PART_SUFFIX) && other != name);
    for other in others.map(|other| path.join(other)).filter(|other| Some(other.as_path()) != in_use) {
        disk.remove(&other)?;
    }

    let file = disk.open(&path.join(name)).or_else(|_| disk.create(&path.join(name)))?;
    let bytes = file.len()?;
    Ok((file, bytes))
}
