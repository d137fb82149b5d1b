//! A snapshot's file on its way to a node that is too far behind for the log: beside raft, paced, going on
//! where it broke off. It counts once the snapshot thread has verified it.
//!
//! The sender says which file it has, the receiver how much of it is there already, and the rest follows in
//! chunks.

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
/// The other end is given up when it does not answer for so long.
const SILENCE_MAX: Duration = Duration::from_secs(10);
/// Of a file that is being fetched.
const PART_SUFFIX: &str = ".part";

#[derive(Serialize, Deserialize)]
struct FileOffer {
    name: String,
    bytes: u64,
}

/// A partition's file that is whole on this node's disk, and not verified yet.
pub(super) struct Download {
    partition: PartitionId,
    pub(super) path: PathBuf,
}

pub(super) struct Transfers {
    pub(super) snapshots: SnapshotDirectory,
    pub(super) snapshot_requests: Sender<Request>,
    /// 0: no limit.
    pub(super) bytes_per_second: u64,
}

impl Transfers {
    pub(super) async fn send(&self, partition: PartitionId, mut link: Link) -> Result<()> {
        let snapshots = self.snapshots.clone();
        // An open file outlives its name, so newer snapshots may come meanwhile.
        let open = move || -> Result<_> {
            let name = snapshots.newest_name(partition)?;
            let file = snapshots.disk.open(&snapshots.path.join(&name))?;
            Ok((FileOffer { name, bytes: file.len()? }, file))
        };
        let (offer, file) = spawn_blocking(open).await??;
        link.send_json(&offer).await?;
        let from: u64 = timeout(SILENCE_MAX, link.receive_json()).await??;
        let began = clock::now();
        for at in (from..offer.bytes).step_by(CHUNK_BYTES as usize) {
            let (file, bytes) = (file.clone(), CHUNK_BYTES.min(offer.bytes - at) as usize);
            let read = move || {
                let mut message = Vec::new();
                link::put_message(&mut message, |out| out.resize(out.len() + bytes, 0));
                let start = message.len() - bytes;
                file.read_at(at, &mut message[start..]).map(|()| message)
            };
            link.send(&spawn_blocking(read).await??).await?;
            let due_us = ((at - from) * 1_000_000).checked_div(self.bytes_per_second).unwrap_or(0);
            sleep_until((began + Duration::from_micros(due_us)).into()).await;
        }
        Ok(())
    }

    /// The partitions that have no snapshot here which reaches that index.
    pub(super) async fn partitions_behind(&self, index: u64) -> Result<Vec<PartitionId>> {
        self.ask(|reply| Request::ListBehind(index, reply)).await
    }

    /// `spared`: the file that is being adopted meanwhile.
    pub(super) async fn receive(
        &self,
        partition: PartitionId,
        offer: SnapshotOffer,
        spared: Option<PathBuf>,
        mut link: Link,
    ) -> Result<Download> {
        let FileOffer { name, bytes } = timeout(SILENCE_MAX, link.receive_json()).await??;
        ensure!(snapshot::of_file_name(&name).is_some(), "{name:?} is no snapshot's name");
        // Two members' files of one name have the same rows, but not the same bytes.
        let name = format!("{name}.{}{PART_SUFFIX}", offer.member);
        let (snapshots, path) = (self.snapshots.clone(), self.snapshots.path.join(&name));
        let (file, mut at) =
            spawn_blocking(move || open_part(&snapshots, &name, spared.as_deref())).await??;
        tracing::info!(partition, bytes, from = at, "fetching a snapshot");
        link.send_json(&at).await?;
        while at < bytes {
            let (file, chunk) =
                (file.clone(), timeout(SILENCE_MAX, link.receive(CHUNK_BYTES as usize)).await??);
            let end = at + chunk.len() as u64;
            // One sync at the end would keep the disk from the log for long.
            spawn_blocking(move || file.write_at(at, &chunk).and_then(|()| file.sync())).await??;
            at = end;
        }
        spawn_blocking(move || file.sync()).await??;
        Ok(Download { partition, path })
    }

    /// Has the partition go on from that file, which has to reach the index; or removes it.
    pub(super) async fn adopt(&self, Download { partition, path }: Download, index: u64) -> Result<()> {
        let file = path.clone();
        let adopted = self.ask(|outcome| Request::Adopt { partition, index, file, outcome }).await?;
        if adopted.is_err() {
            let disk = self.snapshots.disk.clone();
            spawn_blocking(move || disk.remove(&path)).await??;
        }
        adopted
    }

    async fn ask<T>(&self, request: impl FnOnce(oneshot::Sender<T>) -> Request) -> Result<T> {
        let (reply, answer) = oneshot::channel();
        // A request that is not taken is dropped, and its answer with it.
        let _ = self.snapshot_requests.send(request(reply));
        answer.await.context("the node stops")
    }
}

/// The file to go on in, and its length. What other attempts have left is removed.
fn open_part(
    snapshots: &SnapshotDirectory,
    name: &str,
    spared: Option<&Path>,
) -> io::Result<(Arc<dyn DiskFile>, u64)> {
    let SnapshotDirectory { disk, path, .. } = snapshots;
    let others = disk.list(path)?.into_iter().filter(|other| other.ends_with(PART_SUFFIX) && other != name);
    for other in others.map(|other| path.join(other)).filter(|other| Some(other.as_path()) != spared) {
        disk.remove(&other)?;
    }
    let file = disk.open(&path.join(name)).or_else(|_| disk.create(&path.join(name)))?;
    let bytes = file.len()?;
    Ok((file, bytes))
}
