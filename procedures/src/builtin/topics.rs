//! Stores the metadata of topics created at run time, and counters for unique IDs, in partition 0.

use super::tables::{Tables, TollgateCounters, TollgateTopics};
use crate::{
    abort::Abort,
    procedure::Procedure,
    system_call::{message, system_call},
    transaction::Tx,
};

/// The maximum number of topics.
pub(super) const TOPICS_MAX: u64 = 10_000;

system_call! {
    /// Creates a topic if it does not exist.
    TopicCreate("@TopicMake") -> () {
        name: String,
        id: [u8; 16],
        partitions: i32,
        /// A JSON object.
        configs: String,
    }
}

system_call! {
    /// Updates a topic if it exists.
    TopicChange("@TopicChange") -> () {
        name: String,
        partitions: i32,
        configs: String,
    }
}

system_call! {
    /// Removes a topic if it exists. If `tombstone` is set, a placeholder row is stored under the name
    /// `tombstone` until the topic's data is deleted. The row's `configs` column holds the original topic
    /// name.
    TopicRemove("@TopicRemove") -> () {
        name: String,
        tombstone: Option<String>,
    }
}

system_call! {
    /// Lists the stored topics in name order.
    TopicList("@Topics") -> Vec<StoredTopic> {}
}

message! {
    struct StoredTopic {
        name: String,
        id: [u8; 16],
        partitions: i32,
        configs: String,
    }
}

system_call! {
    /// Allocates `count` consecutive IDs from the named counter and returns the first.
    IdsAllocate("@NumbersTake") -> i64 {
        name: String,
        count: i64,
    }
}

pub(super) fn procedures() -> Vec<Procedure> {
    vec![
        Procedure::system(create),
        // Allow changes on a full node, because shortening a topic's retention frees space.
        Procedure::system(change).freeing_space(),
        Procedure::system(remove).freeing_space(),
        Procedure::system(list).read_only(),
        Procedure::system(allocate_ids),
    ]
}

fn create(tx: &mut Tx<'_>, TopicCreate { name, id, partitions, configs }: TopicCreate) -> Result<(), Abort> {
    let at = tx.now_us();
    let existing = tx.read().tollgate_topics();
    if existing.find(&name).is_some() {
        return Ok(());
    }
    if existing.count() >= TOPICS_MAX {
        return Err(Abort::user(format!("cannot create more than {TOPICS_MAX} topics")));
    }

    tx.tollgate_topics().insert(TollgateTopics {
        name: &name,
        id: &id,
        partitions,
        configs: &configs,
        at,
    })?;

    Ok(())
}

fn change(tx: &mut Tx<'_>, TopicChange { name, partitions, configs }: TopicChange) -> Result<(), Abort> {
    tx.tollgate_topics().update(&name, |topic| {
        topic.set_partitions(partitions);
        topic.set_configs(&configs);
    })?;
    Ok(())
}

fn remove(tx: &mut Tx<'_>, TopicRemove { name, tombstone }: TopicRemove) -> Result<(), Abort> {
    let at = tx.now_us();
    let Some(id) = tx.read().tollgate_topics().get(&name).map(|topic| topic.id().to_vec()) else {
        return Ok(());
    };

    tx.tollgate_topics().delete(&name)?;
    if let Some(tombstone) = tombstone {
        let row = TollgateTopics { name: &tombstone, id: &id, partitions: 0, configs: &name, at };
        tx.tollgate_topics().upsert(row)?;
    }

    Ok(())
}

fn list(tx: &mut Tx<'_>, _: TopicList) -> Result<Vec<StoredTopic>, Abort> {
    let topics = tx.read().tollgate_topics().scan().map(|topic| StoredTopic {
        name: topic.name().to_string(),
        id: topic.id().try_into().expect("an id has sixteen bytes"),
        partitions: topic.partitions(),
        configs: topic.configs().to_string(),
    });

    let mut topics: Vec<_> = topics.collect();
    topics.sort_by(|left, right| left.name.cmp(&right.name));
    Ok(topics)
}

fn allocate_ids(tx: &mut Tx<'_>, IdsAllocate { name, count }: IdsAllocate) -> Result<i64, Abort> {
    let first = tx.read().tollgate_counters().get(&name).map_or(0, |counter| counter.next_number());
    let next_number = match first.checked_add(count) {
        Some(next_number) if count >= 0 => next_number,
        _ => return Err(Abort::user(format!("cannot allocate {count} IDs from counter {name}"))),
    };

    tx.tollgate_counters().upsert(TollgateCounters { name: &name, next_number })?;
    Ok(first)
}
