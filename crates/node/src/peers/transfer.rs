//! Snapshot transfer to a node that is too far behind to catch up from the log.
//!
//! Transfers run outside Raft, and are rate-limited and resumable. The sender offers a file, the receiver
//! replies with the number of bytes it already has, and the rest follows in chunks. The snapshot thread
//! verifies the file before it is used.

use super::link::{self, Link};
use crate::runtime::{snapshot_files::SnapshotDirectory, snapshot_thread::Request};
use anyhow::{Context, Result, ensure};
use crossbeam::channel::Sender;
use serde::{Deserialize, Serialize};
use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tokio::{
    sync::oneshot,
    task::spawn_blocking,
    time::{sleep_until, timeout},
};
use tollgate_cluster::{consensus::SnapshotOffer, disk::DiskFile, snapshot};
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
            Ok((FileOffer { name, bytes: file.len()? }, file))
        };
        let (offer, file) = spawn_blocking(open).await??;
        link.send_json(&offer).await?;
        let from: u64 = timeout(RECEIVE_TIMEOUT, link.receive_json()).await??;
        let started = clock::now();
        for offset in (from..offer.bytes).step_by(CHUNK_BYTES as usize) {
            let (file, bytes) = (file.clone(), CHUNK_BYTES.min(offer.bytes - offset) as usize);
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
        offer: SnapshotOffer,
        in_use: Option<PathBuf>,
        mut link: Link,
    ) -> Result<Download> {
        let FileOffer { name, bytes } = timeout(RECEIVE_TIMEOUT, link.receive_json()).await??;
        ensure!(snapshot::parse_file_name(&name).is_some(), "invalid snapshot file name {name:?}");
        // Files with the same name on different members hold the same rows but different bytes, so resume
        // only from the same member.
        let name = format!("{name}.{}{PART_SUFFIX}", offer.member);
        let (snapshots, path) = (self.snapshots.clone(), self.snapshots.path.join(&name));
        let (file, mut offset) =
            spawn_blocking(move || open_part(&snapshots, &name, in_use.as_deref())).await??;
        tracing::info!(partition, bytes, from = offset, "fetching a snapshot");
        link.send_json(&offset).await?;
        while offset < bytes {
            let (file, chunk) =
                (file.clone(), timeout(RECEIVE_TIMEOUT, link.receive(CHUNK_BYTES as usize)).await??);
            let end = offset + chunk.len() as u64;
            // A single large sync at the end would stall WAL writes.
            spawn_blocking(move || file.write_at(offset, &chunk).and_then(|()| file.sync())).await??;
            offset = end;
        }
        spawn_blocking(move || file.sync()).await??;
        Ok(Download { partition, path })
    }

    /// Loads a downloaded snapshot into its partition. The snapshot must be at or after `index`. On failure,
    /// the file is deleted.
    pub(super) async fn adopt(&self, Download { partition, path }: Download, index: u64) -> Result<()> {
        let file = path.clone();
        let adopted =
            self.call_snapshot_thread(|outcome| Request::Adopt { partition, index, file, outcome }).await?;
        if adopted.is_err() {
            let disk = self.snapshots.disk.clone();
            spawn_blocking(move || disk.remove(&path)).await??;
        }
        adopted
    }

    async fn call_snapshot_thread<T>(
        &self,
        request: impl FnOnce(oneshot::Sender<T>) -> Request,
    ) -> Result<T> {
        let (reply, response) = oneshot::channel();
        // If the send fails, `reply` is dropped and the `await` below returns an error.
        let _ = self.snapshot_requests.send(request(reply));
        response.await.context("the node is shutting down")
    }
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
