//! Collects committed offsets, end offsets and consumer lag for monitoring. The result is limited in size and
//! includes a count of omitted entries.

use crate::{broker::KafkaBroker, topics::Topic};
use std::{collections::BTreeSet, sync::Arc};
use tollgate_config::limits;
use tollgate_node::calls::{CallError, system::SystemCalls};
use tollgate_procedures::builtin::groups::{GroupOffset, GroupsOffsets};
use tollgate_services::status::consumer_lag::{Committed, ConsumerLag, End, GroupStats};

impl KafkaBroker {
    /// Returns the consumer lag of all existing topics.
    pub(crate) async fn lags(&self) -> Result<ConsumerLag, CallError> {
        let (mut committed, mut omitted) = self.committed().await?;
        let mut capacity = limits::KAFKA_LAGS_MAX;
        truncate_to_capacity(&mut committed, &mut capacity, &mut omitted);

        let members = self.groups.members().into_iter();
        let mut groups: Vec<_> = members.map(|(group, members)| GroupStats { group, members }).collect();
        truncate_to_capacity(&mut groups, &mut capacity, &mut omitted);

        // Read the end offsets after the committed offsets, so that no group appears to be past the end.
        let partitions = self.topic_partitions(&committed);
        omitted += partitions.len().saturating_sub(limits::KAFKA_LAGS_MAX) as u64;
        let partitions = &partitions[..partitions.len().min(limits::KAFKA_LAGS_MAX)];
        let end_of = |(topic, part): &(Arc<Topic>, i32)| End {
            topic: topic.name.clone(),
            partition: *part,
            offset: self.high_watermark(topic, *part),
        };

        let mut ends: Vec<End> = partitions.iter().map(end_of).collect();
        ends.sort_by(|left, right| (&left.topic, left.partition).cmp(&(&right.topic, right.partition)));
        for commit in &mut committed {
            let key = (&commit.topic, commit.partition);
            let end = ends.binary_search_by(|end| (&end.topic, end.partition).cmp(&key)).ok();
            // Clients can commit arbitrary offsets.
            commit.lag = end.map(|end| (ends[end].offset - commit.offset.max(0)).max(0));
        }

        truncate_to_capacity(&mut ends, &mut capacity, &mut omitted);
        Ok(ConsumerLag { groups, committed, ends, left_out: omitted })
    }

    /// Returns the committed offsets for existing topics, and the number of offsets omitted because of the
    /// limit.
    async fn committed(&self) -> Result<(Vec<Committed>, u64), CallError> {
        let mut calls = SystemCalls::new(&self.context.router);
        let call = GroupsOffsets { limit: limits::KAFKA_LAGS_MAX as u64 };
        let partitions = 0..self.context.config.partitions;
        let handles: Result<Vec<_>, _> =
            partitions.map(|partition| calls.add(Some(partition), &call)).collect();
        let handles = handles?;
        let mut results = calls.run().await?;

        let mut committed = Vec::new();
        let mut unread = 0;
        for handle in handles {
            let page = results.take(handle)?;
            unread += page.count.saturating_sub(page.offsets.len() as u64);
            let commits = page.offsets.into_iter().map(|GroupOffset { group, topic, part, offset }| {
                Committed { group, topic, partition: part, offset, lag: None }
            });
            let exists = |commit: &Committed| {
                self.topics.named(&commit.topic).is_some_and(|topic| topic.has_partition(commit.partition))
            };
            committed.extend(commits.filter(exists));
        }

        committed.sort_by(|left, right| {
            (&left.group, &left.topic, left.partition).cmp(&(&right.group, &right.topic, right.partition))
        });
        Ok((committed, unread))
    }

    /// Returns all topic partitions, starting with those that have committed offsets.
    fn topic_partitions(&self, committed: &[Committed]) -> Vec<(Arc<Topic>, i32)> {
        let consumed: BTreeSet<(&str, i32)> =
            committed.iter().map(|commit| (commit.topic.as_str(), commit.partition)).collect();
        let all = self.topics.all().into_iter();
        let all = all.flat_map(|topic| (0..topic.partitions).map(move |part| (topic.clone(), part)));
        let (mut first, rest): (Vec<_>, Vec<_>) =
            all.partition(|(topic, part)| consumed.contains(&(topic.name.as_str(), *part)));
        first.extend(rest);
        first
    }
}

/// Truncates `entries` to the remaining capacity, and updates `capacity` and `omitted`.
fn truncate_to_capacity<T>(entries: &mut Vec<T>, capacity: &mut usize, omitted: &mut u64) {
    *omitted += entries.len().saturating_sub(*capacity) as u64;
    entries.truncate(*capacity);
    *capacity -= entries.len();
}
