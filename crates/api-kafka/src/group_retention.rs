//! What consumer groups have read is kept for a while after their last member left (the configuration has
//! `offsets_retention_minutes`); then it goes, and the group with it. Of offsets that somebody keeps without
//! being a member, each goes so long after it was committed.

use crate::broker::KafkaBroker;
use std::{sync::Arc, time::Duration};
use tollgate_config::limits;
use tollgate_node::calls::{CallError, system};
use tollgate_procedures::builtin::groups::GroupsExpire;

/// Where the next look goes on, by partition: a look sees a bounded number of offsets.
#[derive(Default)]
pub(crate) struct GroupRetention {
    after: Vec<String>,
}

/// Whoever joins a group that nobody was in is written down once all have joined: so much longer it is kept,
/// or it could go while they do.
const JOINING: Duration = Duration::from_millis(limits::GROUP_JOIN_MAX_MS);

impl GroupRetention {
    /// Forgets what is too old, of some groups.
    pub(crate) async fn look(&mut self, front: &Arc<KafkaBroker>) -> Result<(), CallError> {
        self.after.resize(usize::from(front.context.config.partitions), String::new());
        let minutes = front.context.config.kafka.offsets_retention_minutes;
        let kept = Duration::from_secs(60 * u64::from(minutes)) + JOINING;
        let last_commit = front.groups.last_commit();
        let call = |partition| GroupsExpire {
            after: self.after[usize::from(partition)].clone(),
            kept_us: kept.as_micros() as i64,
            unread_kept_us: JOINING.as_micros() as i64,
        };
        let (answers, mut outcome) = (system::call_each(&front.context.router, call).await?, Ok(()));
        for (answer, after) in answers.into_iter().zip(&mut self.after) {
            // What is gone in the other partitions is forgotten all the same.
            outcome = outcome.and(answer.map(|expired| {
                for group in &expired.gone {
                    tracing::info!(group, "a consumer group is forgotten: nobody was in it for long");
                    front.groups.forgotten(group, last_commit);
                }
                *after = expired.last.unwrap_or_default();
            }));
        }
        outcome
    }
}
