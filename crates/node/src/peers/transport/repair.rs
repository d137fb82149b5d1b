//! The repair of corrupt and failed partitions.
//!
//! Each member writes its own data files, so the unit of repair is a partition. Any member whose copy of that
//! partition is intact can provide it, even if there is no leader.

use super::{MAINTENANCE_INTERVAL, Transport};
use crate::{
    peers::link::{Link, Purpose},
    runtime::snapshot_thread::Request,
};
use anyhow::{Context, Result, ensure};
use std::{collections::BTreeSet, path::PathBuf, sync::Arc, time::Duration};
use tokio::{
    task::spawn_blocking,
    time::{sleep, timeout},
};
use tollgate_cluster::consensus::{Consensus, Role};
use tollgate_engine::call::PartitionId;

/// Time that the other member has to take its snapshot.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(600);

/// Cap on the delay between attempts, which doubles after each failure.
const RETRY_DELAY_MAX: Duration = Duration::from_secs(30);

impl Transport {
    fn partitions_to_repair(&self) -> BTreeSet<PartitionId> {
        let mut partitions = self.board.failed_partitions();
        partitions.extend(self.board.scrub.lock().partitions());
        partitions
    }

    /// Repairs partitions in any role, because a corrupt leader may have no eligible successor.
    pub(super) async fn run_repairs(self: Arc<Self>) {
        let replication = &self.cluster.replication;
        let mut delay = MAINTENANCE_INTERVAL;
        let mut previous = BTreeSet::new();
        loop {
            sleep(delay).await;

            let _download = self.download.lock().await;
            let partitions = self.partitions_to_repair();
            // Release the downloaded files, also if the corruption has ended without a repair.
            for partition in previous.difference(&partitions) {
                self.transfers.snapshots.tier.incoming.lock().remove(partition);
            }

            let mut has_failed = false;
            for &partition in &partitions {
                replication.change(|consensus| consensus.pin_log(true));
                has_failed |= !self.repair(partition).await;
                replication.change(|consensus| consensus.pin_log(false));
            }

            delay = if has_failed { RETRY_DELAY_MAX.min(2 * delay) } else { MAINTENANCE_INTERVAL };
            previous = partitions;
        }
    }

    /// Tries each source in turn, and returns whether the partition was repaired.
    async fn repair(self: &Arc<Self>, partition: PartitionId) -> bool {
        // A read can also fail for a transient reason, such as a lack of file descriptors.
        let is_corrupt = self.board.scrub.lock().partitions().contains(&partition);
        if !is_corrupt {
            match self.rebuild(partition, None).await {
                Ok(()) => return true,
                Err(error) => tracing::warn!(partition, "cannot reload a partition: {error:#}"),
            }
        }

        // The leader comes last, because a transfer competes with its calls.
        let mut peers = self.cluster.replication.read(Consensus::view).members.split_off(1);
        peers.retain(|peer| peer.is_alive && peer.role.is_voter());
        peers.sort_by_key(|peer| peer.role == Role::Leader);

        for peer in peers {
            let node = peer.name;
            match self.repair_from(peer.member, partition).await {
                Ok(()) => {
                    tracing::info!(partition, node, "repaired a partition from another member");
                    return true;
                }
                Err(error) => tracing::warn!(partition, node, "repair failed and will be retried: {error:#}"),
            }
        }

        false
    }

    async fn repair_from(self: &Arc<Self>, member: u64, partition: PartitionId) -> Result<()> {
        let replication = &self.cluster.replication;
        let mut link = self.dial(member, Purpose::Repair(partition)).await?;
        let is_ready = async {
            tokio::select! {
                ready = link.receive_json::<()>() => ready.is_ok(),
                () = self.wait_until_unreachable(member) => false,
            }
        };
        ensure!(timeout(SNAPSHOT_TIMEOUT, is_ready).await?, "the other member cannot provide an intact copy");

        let path = self.transfers.receive(partition, member, None, link).await?.path;
        // The snapshot may end with an entry whose commit only the next heartbeat announces.
        sleep(Duration::from_millis(replication.read(Consensus::election_timeout_ms))).await;
        let outcome = self.rebuild(partition, Some(path.clone())).await;

        let disk = self.transfers.snapshots.disk.clone();
        spawn_blocking(move || disk.remove(&path)).await?.context("cannot remove the download")?;
        outcome
    }

    async fn wait_until_unreachable(&self, member: u64) {
        while self.cluster.replication.read(|consensus| consensus.is_alive(member)) {
            sleep(MAINTENANCE_INTERVAL).await;
        }
    }

    async fn rebuild(&self, partition: PartitionId, file: Option<PathBuf>) -> Result<()> {
        self.transfers.call_snapshot_thread(|outcome| Request::Rebuild { partition, file, outcome }).await?
    }

    /// Sends a new snapshot, because the other member's log may not reach back to the existing one.
    pub(super) async fn serve_repair(&self, partition: PartitionId, mut link: Link) -> Result<()> {
        ensure!(partition < self.config.partitions, "partition {partition} does not exist");
        ensure!(
            !self.partitions_to_repair().contains(&partition),
            "partition {partition} is corrupt here too"
        );

        self.transfers.call_snapshot_thread(|outcome| Request::TakeOne(partition, outcome)).await??;
        link.send_json(&()).await?;
        self.transfers.send(partition, link).await
    }
}
