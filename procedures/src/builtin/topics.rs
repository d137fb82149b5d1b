//! The names of topics that were made while the server ran, and numbers that are given out once. All of it is
//! in partition 0.

use super::tables::{Tables, TollgateCounters, TollgateTopics};
use crate::{
    abort::Abort,
    procedure::Procedure,
    system_call::{message, system_call},
    transaction::Tx,
};

/// Topics that may be made.
pub(super) const TOPICS_MAX: u64 = 10_000;

system_call! {
    /// Makes a topic, unless there is one of that name.
    TopicMake("@TopicMake") -> () {
        name: String,
        id: [u8; 16],
        partitions: i32,
        /// A JSON object.
        configs: String,
    }
}

system_call! {
    /// Changes a topic, if it is there.
    TopicChange("@TopicChange") -> () {
        name: String,
        partitions: i32,
        configs: String,
    }
}

system_call! {
    /// Removes a topic, if it is there. With `remains`, a row of that name stays, with the topic's own name
    /// as its settings, until all that belonged to the topic is gone, too.
    TopicRemove("@TopicRemove") -> () {
        name: String,
        remains: Option<String>,
    }
}

system_call! {
    /// The topics that were made.
    TopicList("@Topics") -> Vec<KeptTopic> {}
}

message! {
    struct KeptTopic {
        name: String,
        id: [u8; 16],
        partitions: i32,
        configs: String,
    }
}

system_call! {
    /// Gives out `count` numbers of that name, each once: the first of them.
    NumbersTake("@NumbersTake") -> i64 {
        name: String,
        count: i64,
    }
}

/// The procedures that make, change, remove and list topics, and the one that gives out numbers.
pub(super) fn procedures() -> Vec<Procedure> {
    vec![
        Procedure::own(make),
        // A shorter retention frees space.
        Procedure::own(change).that_frees(),
        Procedure::own(remove).that_frees(),
        Procedure::own(list).read_only(),
        Procedure::own(take_numbers),
    ]
}

fn make(tx: &mut Tx<'_>, TopicMake { name, id, partitions, configs }: TopicMake) -> Result<(), Abort> {
    let at = tx.now_us();
    let known = tx.read().tollgate_topics();
    if known.find(&name).is_some() {
        return Ok(());
    }
    if known.count() >= TOPICS_MAX {
        return Err(Abort::user(format!("there are {TOPICS_MAX} topics: no more can be made")));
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

fn remove(tx: &mut Tx<'_>, TopicRemove { name, remains }: TopicRemove) -> Result<(), Abort> {
    let at = tx.now_us();
    let Some(id) = tx.read().tollgate_topics().get(&name).map(|topic| topic.id().to_vec()) else {
        return Ok(());
    };
    tx.tollgate_topics().delete(&name)?;
    if let Some(remains) = remains {
        let row = TollgateTopics { name: &remains, id: &id, partitions: 0, configs: &name, at };
        tx.tollgate_topics().upsert(row)?;
    }
    Ok(())
}

fn list(tx: &mut Tx<'_>, _: TopicList) -> Result<Vec<KeptTopic>, Abort> {
    let topics = tx.read().tollgate_topics().scan().map(|topic| KeptTopic {
        name: topic.name().to_string(),
        id: topic.id().try_into().expect("an id has sixteen bytes"),
        partitions: topic.partitions(),
        configs: topic.configs().to_string(),
    });
    let mut topics: Vec<_> = topics.collect();
    topics.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(topics)
}

fn take_numbers(tx: &mut Tx<'_>, NumbersTake { name, count }: NumbersTake) -> Result<i64, Abort> {
    let first = tx.read().tollgate_counters().get(&name).map_or(0, |counter| counter.next_number());
    let next_number = first.checked_add(count).filter(|_| count >= 0);
    let next_number =
        next_number.ok_or_else(|| Abort::user(format!("{name} has no {count} numbers left")))?;
    tx.tollgate_counters().upsert(TollgateCounters { name: &name, next_number })?;
    Ok(first)
}
