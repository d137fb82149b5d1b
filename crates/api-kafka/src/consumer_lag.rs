//! How far consumer groups have come, and how far the topics go: plain facts for whoever shows them. Bounded:
//! what does not fit is counted. It never knows: who shows them, and how.

use crate::{broker::KafkaBroker, topics::Topic};
use std::{collections::BTreeSet, sync::Arc};
use tollgate_config::limits;
use tollgate_node::calls::{CallError, system::SystemCalls};
use tollgate_procedures::builtin::groups::{GroupOffset, GroupsOffsets};
use tollgate_services::status::consumer_lag::{Committed, ConsumerLag, End, GroupStats};

impl KafkaBroker {
    /// Returns the consumer lag of all existing topics.
    pub(crate) async fn lags(&self) -> Result<ConsumerLag, CallError> {
        let (mut committed, mut left_out) = self.committed().await?;
        let mut room = limits::KAFKA_LAGS_MAX;
        cut(&mut committed, &mut room, &mut left_out);
        let members = self.groups.members().into_iter();
        let mut groups: Vec<_> = members.map(|(group, members)| GroupStats { group, members }).collect();
        cut(&mut groups, &mut room, &mut left_out);
        // Looked at after what groups have read, so that nobody is ahead of them.
        let places = self.places(&committed);
        left_out += places.len().saturating_sub(limits::KAFKA_LAGS_MAX) as u64;
        let places = &places[..places.len().min(limits::KAFKA_LAGS_MAX)];
        let end_of = |(topic, part): &(Arc<Topic>, i32)| End {
            topic: topic.name.clone(),
            partition: *part,
            offset: self.end(topic, *part),
        };
        let mut ends: Vec<End> = places.iter().map(end_of).collect();
        ends.sort_by(|a, b| (&a.topic, a.partition).cmp(&(&b.topic, b.partition)));
        for read in &mut committed {
            let place = (&read.topic, read.partition);
            let end = ends.binary_search_by(|end| (&end.topic, end.partition).cmp(&place)).ok();
            // What a client committed may be any number.
            read.lag = end.map(|end| (ends[end].offset - read.offset.max(0)).max(0));
        }
        cut(&mut ends, &mut room, &mut left_out);
        Ok(ConsumerLag { groups, committed, ends, left_out })
    }

    /// What groups have read of topics that are there, and how many offsets were not looked at.
    async fn committed(&self) -> Result<(Vec<Committed>, u64), CallError> {
        let mut calls = SystemCalls::new(&self.context.router);
        let call = GroupsOffsets { limit: limits::KAFKA_LAGS_MAX as u64 };
        let partitions = 0..self.context.config.partitions;
        let places: Result<Vec<_>, _> =
            partitions.map(|partition| calls.add(Some(partition), &call)).collect();
        let (places, mut answers) = (places?, calls.run().await?);
        let (mut committed, mut unread) = (Vec::new(), 0);
        for place in places {
            let some = answers.take(place)?;
            unread += some.count.saturating_sub(some.offsets.len() as u64);
            let read = some.offsets.into_iter().map(|GroupOffset { group, topic, part, offset }| Committed {
                group,
                topic,
                partition: part,
                offset,
                lag: None,
            });
            let is_there = |read: &Committed| {
                self.topics.named(&read.topic).is_some_and(|topic| topic.has(read.partition))
            };
            committed.extend(read.filter(is_there));
        }
        committed.sort_by(|a, b| (&a.group, &a.topic, a.partition).cmp(&(&b.group, &b.topic, b.partition)));
        Ok((committed, unread))
    }

    /// All topics' partitions, those that groups have read before the others.
    fn places(&self, committed: &[Committed]) -> Vec<(Arc<Topic>, i32)> {
        let read: BTreeSet<(&str, i32)> =
            committed.iter().map(|read| (read.topic.as_str(), read.partition)).collect();
        let all = self.topics.all().into_iter();
        let all = all.flat_map(|topic| (0..topic.partitions).map(move |part| (topic.clone(), part)));
        let (mut first, rest): (Vec<_>, Vec<_>) =
            all.partition(|(topic, part)| read.contains(&(topic.name.as_str(), *part)));
        first.extend(rest);
        first
    }
}

/// Takes as much room as it needs and there is.
fn cut<T>(facts: &mut Vec<T>, room: &mut usize, left_out: &mut u64) {
    *left_out += facts.len().saturating_sub(*room) as u64;
    facts.truncate(*room);
    *room -= facts.len();
}
