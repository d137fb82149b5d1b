//! Cluster epochs, which prevent a split brain after disaster recovery.
//!
//! Running `tollgate cluster init` on existing data starts a new epoch. A member that learns of a later epoch
//! of its database records it, notifies the other members, and exits.

use super::{
    cluster::Cluster,
    link::{Greeting, Purpose},
};
use crate::runtime::{directory, thread::guarded};
use anyhow::{Result, anyhow, ensure};
use serde::{Deserialize, Serialize};
use std::{
    path::{Path, PathBuf},
    sync::Arc,
};
use tokio::task::{JoinSet, spawn_blocking};

/// The origin of a node's data.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Lineage {
    pub(super) name: String,
    /// The creation time of the database, which identifies it and any restored copy.
    pub(super) database_ms: i64,
    /// The latest epoch of the database known to the node; `None` before `tollgate cluster init`.
    pub(super) epoch: Option<u64>,
}

impl Lineage {
    /// Returns the other node's epoch if it supersedes that of this member.
    pub(super) fn superseded_by(&self, other: &Lineage) -> Option<u64> {
        if self.database_ms != other.database_ms {
            return None;
        }
        let current = self.epoch?;
        other.epoch.filter(|&epoch| epoch > current)
    }

    /// Fails if this node should have joined `seed`. Applies only to a node that knows no other members.
    pub(super) fn ensure_may_serve_alone(&self, seed: &Lineage) -> Result<()> {
        let is_uninitialized_copy = self.epoch.is_none() && seed.database_ms == self.database_ms;
        ensure!(
            seed.name == self.name || !is_uninitialized_copy && seed.database_ms >= self.database_ms,
            "the seed {} is already serving, and this node has separate data. To join that seed, start \
             this node with an empty data directory. To keep this node's data, stop that seed or correct \
             cluster.seeds",
            seed.name
        );

        Ok(())
    }
}

/// Marks a data directory as superseded, and returns the error to exit with.
pub(super) fn fence(data_dir: &Path, epoch: u64) -> anyhow::Error {
    let marked = directory::mark_superseded(data_dir, epoch);
    let error = directory::superseded_error(data_dir, &epoch.to_string());
    match marked {
        Ok(()) => error,
        Err(cause) => anyhow!(
            "{error}. Do not restart this node, because its data directory could not be marked as \
             superseded: {cause:#}"
        ),
    }
}

impl Cluster {
    pub(super) fn lineage(&self) -> Lineage {
        // A superseded node advertises the later epoch, which spreads it to the other members.
        let epoch = self.superseded_by.get().or(self.epoch.get()).copied();
        Lineage { name: self.profile.name.clone(), database_ms: self.start_ms, epoch }
    }

    /// Rejects all further calls and shuts the node down if the greeting reveals a later epoch.
    pub(super) fn check_epoch(self: &Arc<Self>, greeting: &Greeting, data_dir: &Path) {
        if let Some(epoch) = greeting.lineage.as_ref().and_then(|other| self.lineage().superseded_by(other))
            && self.superseded_by.set(epoch).is_ok()
        {
            self.stop();
            tokio::spawn(self.clone().exit_superseded(data_dir.to_path_buf(), epoch));
        }
    }

    async fn exit_superseded(self: Arc<Self>, data_dir: PathBuf, epoch: u64) {
        let fenced = spawn_blocking(move || fence(&data_dir, epoch));

        // Notify the other members. If they cannot reach the new cluster, they could otherwise form a quorum
        // and keep serving.
        let mut notices = JoinSet::new();
        for (_, profile) in self.members().into_iter().skip(1) {
            let cluster = self.clone();
            let greeting = self.greeting(Purpose::Nothing);
            notices
                .spawn(async move { cluster.connector.connect(&profile.peers.to_string(), &greeting).await });
        }

        // The connections stay open until the process exits.
        let _links = notices.join_all().await;
        let error = fenced.await.unwrap_or_else(anyhow::Error::from);
        guarded("peers", || Err(error))
    }

    /// Exits if this node should have joined the seed. Returns whether the seed has separate data.
    pub(super) fn check_seed(&self, greeting: &Greeting) -> bool {
        let seed = greeting.lineage.as_ref().filter(|seed| seed.name != self.profile.name);
        let is_separate = match &greeting.sender {
            Some(sender) => Some(&sender.cluster) != self.id.get(),
            None => seed.is_some(),
        };

        if let Some(seed) = seed
            && is_separate
            && self.roster.lock().all().count() == 1
        {
            guarded("peers", || self.lineage().ensure_may_serve_alone(seed));
        }

        is_separate
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_later_epoch_of_same_database_supersedes() {
        let lineage = |(database_ms, epoch)| Lineage { name: String::new(), database_ms, epoch };
        let others = [(1, Some(6)), (1, Some(5)), (1, Some(4)), (1, None), (2, Some(6))].map(lineage);
        let found = others.map(|other| lineage((1, Some(5))).superseded_by(&other));
        assert_eq!(found, [Some(6), None, None, None, None]);
    }
}
