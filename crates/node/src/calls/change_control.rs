//! Cluster-wide preconditions for DDL and rule deployments.

use super::schema_change::SchemaRejection;
use crate::{peers::cluster::Cluster, settings::replicated::ReplicatedConfig};
use std::sync::Arc;
use tollgate_config::Config;

/// The conditions under which the schema or the rules may change.
#[derive(Clone)]
pub struct ChangeControl {
    pub config: Arc<Config>,
    /// Replicated settings, which override those in `config`.
    pub data_config: Arc<ReplicatedConfig>,
    /// `None` on a single node.
    pub cluster: Option<Arc<Cluster>>,
}

impl ChangeControl {
    /// Returns whether any member requires four-eyes approval, so that a failover cannot disable it.
    pub fn requires_four_eyes(&self) -> bool {
        self.config.four_eyes
            || self.data_config.get().four_eyes
            || self.cluster.as_ref().is_some_and(|cluster| cluster.differs_in_four_eyes())
    }

    /// Returns whether another node was started with newer schema or pack files.
    pub fn has_older_files(&self) -> bool {
        self.cluster.as_ref().is_some_and(|cluster| cluster.schemas_given_us().is_none())
    }

    /// Rejects new DDL and rules during a rolling upgrade, because an older member might not parse them.
    /// A rollback does not need this check.
    pub fn require_upgrade_complete(&self) -> Result<(), SchemaRejection> {
        match self.cluster.as_ref().and_then(|cluster| cluster.unfinished_upgrade()) {
            Some(upgrade) => Err(SchemaRejection::Upgrade(upgrade)),
            None => Ok(()),
        }
    }
}
