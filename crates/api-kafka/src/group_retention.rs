//! Expiration of consumer groups and their committed offsets.
//!
//! A group expires `offsets_retention_minutes` after its last member leaves. An offset committed without
//! group membership expires the same length of time after its commit.

use crate::broker::KafkaBroker;
use std::{sync::Arc, time::Duration};
use tollgate_config::limits;
use tollgate_node::calls::{CallError, system};
use tollgate_procedures::builtin::groups::GroupsExpire;

/// The position of the incremental expiration scan in each partition.
#[derive(Default)]
pub(crate) struct GroupRetention {
    after: Vec<String>,
}

/// A grace period added to the retention time. New members are persisted only when the rebalance completes,
/// and their group must not expire in the meantime.
const JOIN_GRACE: Duration = Duration::from_millis(limits::GROUP_JOIN_MAX_MS);

impl GroupRetention {
    /// Scans a bounded number of offsets in each partition, and deletes those that have expired.
    pub(crate) async fn expire(&mut self, broker: &Arc<KafkaBroker>) -> Result<(), CallError> {
        self.after.resize(usize::from(broker.context.config.partitions), String::new());
        let minutes = broker.context.config.kafka.offsets_retention_minutes;
        let retention = Duration::from_secs(60 * u64::from(minutes)) + JOIN_GRACE;
        let last_commit = broker.groups.last_commit();
        let call = |partition| GroupsExpire {
            after: self.after[usize::from(partition)].clone(),
            retention_us: retention.as_micros() as i64,
            unused_retention_us: JOIN_GRACE.as_micros() as i64,
        };

        let results = system::call_each(&broker.context.router, call).await?;
        let mut outcome = Ok(());
        for (result, after) in results.into_iter().zip(&mut self.after) {
            // Process the results of the other partitions even if one has failed.
            match result {
                Ok(expired) => {
                    for group in &expired.deleted {
                        tracing::info!(group, "deleted expired consumer group");
                        broker.groups.record_group_deleted(group, last_commit);
                    }
                    *after = expired.last.unwrap_or_default();
                }
                Err(error) => outcome = outcome.and(Err(error)),
            }
        }

        outcome
    }
}
