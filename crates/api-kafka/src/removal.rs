//! Topics that were deleted. What consumer groups have read of one goes before anybody is told that it is
//! deleted: a topic that is made under its name would else be read from where the old one was left. Its
//! records go later, in small steps, behind whatever was still on its way to them. As long as there is
//! anything left, a row says so, and a restart goes on.

use crate::{broker::KafkaBroker, topics::Topic};
use parking_lot::Mutex;
use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};
use tollgate_formats::topic_identity::{TopicId, number_of};
use tollgate_node::calls::{CallError, system};
use tollgate_procedures::builtin::{groups::GroupsForgetTopic, logs::LogDrop, topics::TopicRemove};

/// Those that are not finished.
#[derive(Default)]
pub(crate) struct Removals(Mutex<Vec<Arc<Removal>>>);

struct Removal {
    name: String,
    id: TopicId,
    offsets_are_gone: AtomicBool,
}

/// What the names of the rows begin with that stand for removals; no topic's name does.
const MARK: char = '/';

impl Removal {
    fn new(name: &str, id: TopicId) -> Arc<Removal> {
        Arc::new(Removal { name: name.to_string(), id, offsets_are_gone: AtomicBool::new(false) })
    }

    /// The name of its row.
    fn row(&self) -> String {
        format!("{MARK}{:032x}", u128::from_be_bytes(self.id))
    }
}

impl Removals {
    /// Takes the row of a removal, if it is one.
    pub(crate) fn takes(&self, row: &str, id: TopicId, name: &str) -> bool {
        let is_removal = row.starts_with(MARK);
        if is_removal {
            self.0.lock().push(Removal::new(name, id));
        }
        is_removal
    }

    /// Whether no topic may have that name yet.
    pub(crate) fn holds(&self, name: &str) -> bool {
        let is_held = |removal: &Arc<Removal>| {
            !removal.offsets_are_gone.load(Ordering::Relaxed) && removal.name.eq_ignore_ascii_case(name)
        };
        self.0.lock().iter().any(is_held)
    }
}

/// Deletes a topic.
pub(crate) async fn remove(front: &Arc<KafkaBroker>, topic: &Topic) -> Result<(), CallError> {
    let _nobody_commits = front.topics_stay.write().await;
    let removal = Removal::new(&topic.name, topic.id);
    let call = TopicRemove { name: topic.name.clone(), remains: Some(removal.row()) };
    system::call(&front.context.router, Some(0), call).await?;
    front.removals.0.lock().push(removal.clone());
    front.topics.remove(topic);
    topic.log.wake();
    if let Err(error) = forget_offsets(front, &removal).await {
        // It is tried again, and the name is free after that.
        tracing::warn!(topic = topic.name, %error, "what groups have read of a deleted topic is still there");
    }
    Ok(())
}

/// Goes on with what is left of topics.
pub(crate) async fn go_on(front: &Arc<KafkaBroker>) {
    let removals = front.removals.0.lock().clone();
    for removal in removals {
        match finish(front, &removal).await {
            Ok(()) => front.removals.0.lock().retain(|other| !Arc::ptr_eq(other, &removal)),
            Err(error) => tracing::debug!(topic = removal.name, %error, "not all of a deleted topic is gone"),
        }
    }
}

async fn finish(front: &Arc<KafkaBroker>, removal: &Removal) -> Result<(), CallError> {
    if !removal.offsets_are_gone.load(Ordering::Relaxed) {
        forget_offsets(front, removal).await?;
    }
    let topic = number_of(&removal.id);
    for partition in 0..front.context.config.partitions {
        while system::call(&front.context.router, Some(partition), LogDrop { topic }).await? {}
    }
    system::call(&front.context.router, Some(0), TopicRemove { name: removal.row(), remains: None }).await?;
    front.context.high_watermarks.logs.forget(topic);
    Ok(())
}

/// Deletes what groups have read of it.
async fn forget_offsets(front: &KafkaBroker, removal: &Removal) -> Result<(), CallError> {
    let last_commit = front.groups.last_commit();
    for partition in 0..front.context.config.partitions {
        let mut after = String::new();
        loop {
            let call = GroupsForgetTopic { after, topic: removal.name.clone() };
            let forgotten = system::call(&front.context.router, Some(partition), call).await?;
            forgotten.gone.iter().for_each(|group| front.groups.has_no_offsets(group, last_commit));
            let Some(last) = forgotten.last else { break };
            after = last;
        }
    }
    removal.offsets_are_gone.store(true, Ordering::Relaxed);
    Ok(())
}
