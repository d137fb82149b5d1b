//! Topic deletion.
//!
//! Committed offsets are deleted before the deletion is acknowledged, so that a new topic with the same name
//! does not inherit them. Records are deleted incrementally in the background, after any in-flight appends. A
//! marker row remains until the cleanup is complete, so that it resumes after a restart.

use crate::{broker::KafkaBroker, topics::Topic};
use parking_lot::Mutex;
use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};
use tollgate_formats::topic_identity::{TopicId, number_of};
use tollgate_node::calls::{CallError, system};
use tollgate_procedures::builtin::{groups::GroupsDeleteTopic, logs::LogDrop, topics::TopicRemove};

/// The deleted topics whose cleanup is incomplete.
#[derive(Default)]
pub(crate) struct Removals(Mutex<Vec<Arc<Removal>>>);

struct Removal {
    name: String,
    id: TopicId,
    offsets_deleted: AtomicBool,
}

/// The name prefix of marker rows. It is not valid in topic names.
const MARKER_PREFIX: char = '/';

impl Removal {
    fn new(name: &str, id: TopicId) -> Arc<Removal> {
        Arc::new(Removal { name: name.to_string(), id, offsets_deleted: AtomicBool::new(false) })
    }

    /// Returns the name of the marker row.
    fn row(&self) -> String {
        format!("{MARKER_PREFIX}{:032x}", u128::from_be_bytes(self.id))
    }
}

impl Removals {
    /// Registers a pending removal if `row` is a marker row, and returns whether it is.
    pub(crate) fn restore_marker(&self, row: &str, id: TopicId, name: &str) -> bool {
        let is_removal = row.starts_with(MARKER_PREFIX);
        if is_removal {
            self.0.lock().push(Removal::new(name, id));
        }
        is_removal
    }

    /// Returns whether a name is unavailable because its deleted topic still has committed offsets.
    pub(crate) fn reserves_name(&self, name: &str) -> bool {
        let is_reserved = |removal: &Arc<Removal>| {
            !removal.offsets_deleted.load(Ordering::Relaxed) && removal.name.eq_ignore_ascii_case(name)
        };
        self.0.lock().iter().any(is_reserved)
    }
}

/// Deletes a topic.
pub(crate) async fn remove(broker: &Arc<KafkaBroker>, topic: &Topic) -> Result<(), CallError> {
    let _commit_guard = broker.deletion_lock.write().await;
    let removal = Removal::new(&topic.name, topic.id);
    let call = TopicRemove { name: topic.name.clone(), tombstone: Some(removal.row()) };
    system::call(&broker.context.router, Some(0), call).await?;

    broker.removals.0.lock().push(removal.clone());
    broker.topics.remove(topic);
    topic.log.wake();
    if let Err(error) = delete_offsets(broker, &removal).await {
        // The background task retries, and then releases the name.
        tracing::warn!(topic = topic.name, %error, "cannot delete committed offsets of deleted topic; will retry");
    }

    Ok(())
}

/// Continues the cleanup of deleted topics.
pub(crate) async fn resume(broker: &Arc<KafkaBroker>) {
    let removals = broker.removals.0.lock().clone();
    for removal in removals {
        match finish(broker, &removal).await {
            Ok(()) => broker.removals.0.lock().retain(|other| !Arc::ptr_eq(other, &removal)),
            Err(error) => {
                tracing::debug!(topic = removal.name, %error, "cannot clean up deleted topic; will retry")
            }
        }
    }
}

async fn finish(broker: &Arc<KafkaBroker>, removal: &Removal) -> Result<(), CallError> {
    if !removal.offsets_deleted.load(Ordering::Relaxed) {
        delete_offsets(broker, removal).await?;
    }

    let topic = number_of(&removal.id);
    for partition in 0..broker.context.config.partitions {
        while system::call(&broker.context.router, Some(partition), LogDrop { topic }).await? {}
    }

    system::call(&broker.context.router, Some(0), TopicRemove { name: removal.row(), tombstone: None })
        .await?;
    broker.context.high_watermarks.logs.remove(topic);
    Ok(())
}

/// Deletes every group's committed offsets for the topic.
async fn delete_offsets(broker: &KafkaBroker, removal: &Removal) -> Result<(), CallError> {
    let last_commit = broker.groups.last_commit();
    for partition in 0..broker.context.config.partitions {
        let mut after = String::new();
        loop {
            let call = GroupsDeleteTopic { after, topic: removal.name.clone() };
            let deleted = system::call(&broker.context.router, Some(partition), call).await?;
            for group in &deleted.deleted {
                broker.groups.record_offsets_deleted(group, last_commit);
            }

            let Some(last) = deleted.last else { break };
            after = last;
        }
    }

    removal.offsets_deleted.store(true, Ordering::Relaxed);
    Ok(())
}
