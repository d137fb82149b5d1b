//! Consumer groups and what they have read. A group is in the partition of its name; what it is made of, the
//! front end that coordinates it knows. What concerns all groups of a partition runs in the one that the
//! caller names.
//!
//! When a group has lost its last member stands among its offsets: the one of no topic, [`NO_TOPIC`], is of
//! that time, and there as long as nobody is in the group.

use super::tables::{Tables, TollgateGroups, TollgateOffsets, TollgateOffsetsRef};
use crate::{
    abort::Abort,
    procedure::Procedure,
    system_call::{message, system_call},
    transaction::Tx,
};
use bytes::Bytes;
use std::{collections::BTreeMap, ops::Bound};
use tollgate_storage::{key, typed::Access};

/// No topic has this name.
const NO_TOPIC: &str = "";
const NO_PART: i32 = -1;

/// Offsets that one call looks at before it leaves the groups behind to the next one. A group is looked at as
/// a whole.
const OFFSETS_AT_ONCE: usize = 1_000;

system_call! {
    /// Keeps what a group has read of a topic's partition.
    GroupCommit("@GroupCommit" by group) -> () {
        group: String,
        read: CommittedOffset,
    }
}

message! {
    struct CommittedOffset {
        topic: String,
        part: i32,
        offset: i64,
        leader_epoch: i32,
        metadata: String,
    }
}

system_call! {
    /// All that a group has read.
    GroupOffsets("@GroupOffsets" by group) -> Vec<CommittedOffset> {
        group: String,
    }
}

system_call! {
    /// Keeps what a group is made of, and since when nobody is in it; without a state, forgets it.
    GroupKeep("@GroupKeep" by group) -> () {
        group: String,
        state: Option<Bytes>,
        has_members: bool,
    }
}

system_call! {
    /// Forgets a group and what it has read.
    GroupForget("@GroupForget" by group) -> () {
        group: String,
    }
}

system_call! {
    /// Forgets what a group has read of a topic's partition.
    GroupForgetOffset("@GroupForgetOffset" by group) -> () {
        group: String,
        topic: String,
        part: i32,
    }
}

system_call! {
    /// The groups of a partition.
    GroupList("@Groups") -> Vec<KeptGroup> {}
}

message! {
    struct KeptGroup {
        group: String,
        /// `None`: only offsets are known.
        state: Option<Bytes>,
        /// Since when nobody is in it, if that was written down.
        deserted_us: Option<i64>,
    }
}

system_call! {
    /// What the groups of a partition have read: so many offsets at most.
    GroupsOffsets("@GroupsOffsets") -> SomeOffsets {
        limit: u64,
    }
}

message! {
    struct SomeOffsets {
        /// How many there are.
        count: u64,
        offsets: Vec<GroupOffset>,
    }
}

message! {
    struct GroupOffset {
        group: String,
        topic: String,
        part: i32,
        offset: i64,
    }
}

system_call! {
    /// Forgets what was read longer ago than `kept_us` by groups that nobody is in since then, and those
    /// groups of which nothing is left; one that has read nothing stays for `unread_kept_us`. Looks at some
    /// groups behind `after`.
    GroupsExpire("@GroupsExpire") -> ForgottenGroups {
        after: String,
        kept_us: i64,
        unread_kept_us: i64,
    }
}

system_call! {
    /// Forgets what was read of a topic, by some groups behind `after`.
    GroupsForgetTopic("@GroupsForgetTopic") -> ForgottenGroups {
        after: String,
        topic: String,
    }
}

message! {
    struct ForgottenGroups {
        /// The group up to which was looked; `None`: there were no more.
        last: Option<String>,
        /// Those of which nothing is left.
        gone: Vec<String>,
    }
}

/// The procedures that keep, list and forget groups and their offsets.
pub(super) fn procedures() -> Vec<Procedure> {
    vec![
        Procedure::own(commit),
        Procedure::own(offsets).read_only(),
        Procedure::own(keep),
        Procedure::own(forget),
        Procedure::own(forget_offset),
        Procedure::own(list).read_only(),
        Procedure::own(all_offsets).read_only(),
        Procedure::own(expire).that_frees(),
        Procedure::own(forget_topic).that_frees(),
    ]
}

fn commit(tx: &mut Tx<'_>, GroupCommit { group, read }: GroupCommit) -> Result<(), Abort> {
    let row = TollgateOffsets {
        group_id: &group,
        topic: &read.topic,
        part: read.part,
        next_offset: read.offset,
        leader_epoch: read.leader_epoch,
        metadata: &read.metadata,
        at: tx.now_us(),
    };
    tx.tollgate_offsets().upsert(row)?;
    Ok(())
}

fn of_group<'t>(tx: &'t Tx<'_>, group: &str) -> impl Iterator<Item = TollgateOffsetsRef<'t>> + use<'t> {
    const OF_GROUP: usize = 0;
    let mut prefix = Vec::new();
    key::push_text(Some(group.as_bytes()), &mut prefix);
    let bound = Bound::Included(prefix.as_slice());
    let rows = tx.store().index_range(TollgateOffsets::ID, OF_GROUP, bound, bound);
    rows.map(TollgateOffsetsRef::from)
}

fn offsets(tx: &mut Tx<'_>, GroupOffsets { group }: GroupOffsets) -> Result<Vec<CommittedOffset>, Abort> {
    let rows = of_group(tx, &group).filter(|row| row.topic() != NO_TOPIC).map(|row| CommittedOffset {
        topic: row.topic().to_string(),
        part: row.part(),
        offset: row.next_offset(),
        leader_epoch: row.leader_epoch(),
        metadata: row.metadata().to_string(),
    });
    Ok(rows.collect())
}

fn keep(tx: &mut Tx<'_>, GroupKeep { group, state, has_members }: GroupKeep) -> Result<(), Abort> {
    match &state {
        Some(state) => {
            tx.tollgate_groups().upsert(TollgateGroups { group_id: &group, state })?;
        }
        None => {
            tx.tollgate_groups().delete(&group)?;
        }
    }
    if state.is_some() && !has_members {
        let (topic, metadata) = (NO_TOPIC.to_string(), String::new());
        let read = CommittedOffset { topic, part: NO_PART, offset: 0, leader_epoch: -1, metadata };
        return commit(tx, GroupCommit { group, read });
    }
    tx.tollgate_offsets().delete(&group, NO_TOPIC, NO_PART)?;
    Ok(())
}

/// What is known of a group's offsets.
struct Read {
    group: String,
    /// Since when nobody is in it, if that was written down.
    deserted_us: Option<i64>,
    /// Topic, partition, time of the commit.
    offsets: Vec<(String, i32, i64)>,
}

/// Some groups behind one, in the order of names.
fn behind(tx: &Tx<'_>, after: &str) -> Vec<Read> {
    const IN_ORDER: usize = 0;
    let mut from = Vec::new();
    key::push_text(Some(after.as_bytes()), &mut from);
    let from = Bound::Excluded(from.as_slice());
    let rows = tx.store().index_range(TollgateOffsets::ID, IN_ORDER, from, Bound::Unbounded);
    let mut groups: Vec<Read> = Vec::new();
    for (count, row) in rows.map(TollgateOffsetsRef::from).enumerate() {
        if groups.last().is_none_or(|known| known.group != row.group_id()) {
            if count >= OFFSETS_AT_ONCE {
                break;
            }
            groups.push(Read { group: row.group_id().to_string(), deserted_us: None, offsets: Vec::new() });
        }
        let group = groups.last_mut().expect("it was just put there");
        match row.topic() {
            NO_TOPIC => group.deserted_us = Some(row.at()),
            topic => group.offsets.push((topic.to_string(), row.part(), row.at())),
        }
    }
    groups
}

fn expire(tx: &mut Tx<'_>, call: GroupsExpire) -> Result<ForgottenGroups, Abort> {
    let GroupsExpire { after, kept_us, unread_kept_us } = call;
    let (groups, now_us) = (behind(tx, &after), tx.now_us());
    let last = groups.last().map(|read| read.group.clone());
    let mut gone = Vec::new();
    for Read { group, deserted_us, offsets } in groups {
        let has_members = deserted_us.is_none() && tx.read().tollgate_groups().find(&group).is_some();
        if has_members {
            continue;
        }
        let deserted_us = deserted_us.unwrap_or(i64::MIN);
        let is_old = |at_us: i64, most_us: i64| now_us.saturating_sub(at_us.max(deserted_us)) > most_us;
        let (mut left, nothing_read) = (offsets.len(), offsets.is_empty());
        for (topic, part, at_us) in offsets {
            if is_old(at_us, kept_us) {
                tx.tollgate_offsets().delete(&group, &topic, part)?;
                left -= 1;
            }
        }
        if left == 0 && (!nothing_read || is_old(i64::MIN, unread_kept_us)) {
            forget_all(tx, &group)?;
            gone.push(group);
        }
    }
    Ok(ForgottenGroups { last, gone })
}

fn forget_topic(tx: &mut Tx<'_>, call: GroupsForgetTopic) -> Result<ForgottenGroups, Abort> {
    let GroupsForgetTopic { after, topic } = call;
    let groups = behind(tx, &after);
    let last = groups.last().map(|read| read.group.clone());
    let mut gone = Vec::new();
    for Read { group, deserted_us, offsets } in groups {
        let mut left = offsets.len();
        for (_, part, _) in offsets.iter().filter(|(name, ..)| *name == topic) {
            tx.tollgate_offsets().delete(&group, &topic, *part)?;
            left -= 1;
        }
        let is_known = deserted_us.is_some() || tx.read().tollgate_groups().find(&group).is_some();
        if left == 0 && !is_known {
            gone.push(group);
        }
    }
    Ok(ForgottenGroups { last, gone })
}

fn forget(tx: &mut Tx<'_>, GroupForget { group }: GroupForget) -> Result<(), Abort> {
    forget_all(tx, &group)
}

fn forget_all(tx: &mut Tx<'_>, group: &str) -> Result<(), Abort> {
    let places: Vec<_> = of_group(tx, group).map(|row| (row.topic().to_string(), row.part())).collect();
    tx.tollgate_groups().delete(group)?;
    for (topic, part) in places {
        tx.tollgate_offsets().delete(group, &topic, part)?;
    }
    Ok(())
}

fn forget_offset(tx: &mut Tx<'_>, call: GroupForgetOffset) -> Result<(), Abort> {
    tx.tollgate_offsets().delete(&call.group, &call.topic, call.part)?;
    Ok(())
}

fn list(tx: &mut Tx<'_>, _: GroupList) -> Result<Vec<KeptGroup>, Abort> {
    let read = tx.read();
    let mut groups: BTreeMap<String, (Option<Bytes>, Option<i64>)> = BTreeMap::new();
    for row in read.tollgate_offsets().scan() {
        let (_, deserted_us) = groups.entry(row.group_id().to_string()).or_default();
        if row.topic() == NO_TOPIC {
            *deserted_us = Some(row.at());
        }
    }
    for row in read.tollgate_groups().scan() {
        groups.entry(row.group_id().to_string()).or_default().0 = Some(Bytes::copy_from_slice(row.state()));
    }
    let groups = groups.into_iter();
    Ok(groups.map(|(group, (state, deserted_us))| KeptGroup { group, state, deserted_us }).collect())
}

fn all_offsets(tx: &mut Tx<'_>, GroupsOffsets { limit }: GroupsOffsets) -> Result<SomeOffsets, Abort> {
    let mut count = tx.store().count(TollgateOffsets::ID);
    let read = tx.read();
    let is_read = |row: &TollgateOffsetsRef<'_>| {
        let is_read = row.topic() != NO_TOPIC;
        count -= u64::from(!is_read);
        is_read
    };
    let rows = read.tollgate_offsets().scan().filter(is_read).take(limit as usize);
    let rows = rows.map(|row| GroupOffset {
        group: row.group_id().to_string(),
        topic: row.topic().to_string(),
        part: row.part(),
        offset: row.next_offset(),
    });
    let offsets = rows.collect();
    Ok(SomeOffsets { count, offsets })
}

#[cfg(test)]
mod tests {
    use super::{super::FIRST_TABLES, *};
    use crate::builtin;
    use std::sync::Arc;
    use tollgate_storage::Store;

    const DAY_US: i64 = 86_400_000_000;
    const HOUR_US: i64 = 3_600_000_000;

    /// A partition, and a call at a time of each test's own.
    struct Partition(Store);

    impl Partition {
        fn new() -> Partition {
            Partition(Store::new(Arc::new(builtin::catalog())))
        }

        fn at(&mut self, now_us: i64) -> Tx<'_> {
            Tx::new(&mut self.0, &FIRST_TABLES, now_us, 0)
        }

        fn commit(&mut self, now_us: i64, group: &str, topic: &str) {
            let (group, topic) = (group.to_string(), topic.to_string());
            let read =
                CommittedOffset { topic, part: 0, offset: 5, leader_epoch: 0, metadata: String::new() };
            commit(&mut self.at(now_us), GroupCommit { group, read }).unwrap();
        }

        fn keep(&mut self, now_us: i64, group: &str, has_members: bool) {
            let state = Some(Bytes::from_static(&[1]));
            keep(&mut self.at(now_us), GroupKeep { group: group.to_string(), state, has_members }).unwrap();
        }

        /// What goes when offsets are kept for a week and groups without any for an hour.
        fn expire(&mut self, now_us: i64) -> Vec<String> {
            let call = GroupsExpire { after: String::new(), kept_us: 7 * DAY_US, unread_kept_us: HOUR_US };
            expire(&mut self.at(now_us), call).unwrap().gone
        }

        fn read(&mut self, group: &str) -> Vec<String> {
            let read = offsets(&mut self.at(0), GroupOffsets { group: group.to_string() }).unwrap();
            read.into_iter().map(|read| read.topic).collect()
        }
    }

    #[test]
    fn what_a_group_has_read_is_kept_for_a_while_after_its_last_member_left() {
        let mut partition = Partition::new();
        partition.commit(0, "g", "a");
        partition.keep(0, "g", true);
        assert!(partition.expire(100 * DAY_US).is_empty(), "it has members");
        partition.keep(100 * DAY_US, "g", false);
        assert!(partition.expire(107 * DAY_US).is_empty());
        assert_eq!(partition.read("g"), ["a"], "that nobody is in it is no offset");
        partition.keep(107 * DAY_US, "g", true);
        assert!(partition.expire(200 * DAY_US).is_empty(), "somebody came back");
        partition.keep(200 * DAY_US, "g", false);
        assert_eq!(partition.expire(207 * DAY_US + 1), ["g"]);
        assert!(partition.read("g").is_empty());
        let mut tx = partition.at(0);
        assert_eq!(list(&mut tx, GroupList {}).unwrap(), []);
    }

    #[test]
    fn offsets_without_a_group_s_protocol_go_one_by_one() {
        let mut partition = Partition::new();
        partition.commit(0, "g", "a");
        partition.commit(DAY_US, "g", "b");
        assert!(partition.expire(7 * DAY_US + 1).is_empty());
        assert_eq!(partition.read("g"), ["b"]);
        assert_eq!(partition.expire(8 * DAY_US + 1), ["g"]);
    }

    #[test]
    fn a_group_that_has_read_nothing_goes_soon() {
        let mut partition = Partition::new();
        partition.keep(0, "g", false);
        assert!(partition.expire(HOUR_US).is_empty());
        assert_eq!(partition.expire(HOUR_US + 1), ["g"]);
    }

    #[test]
    fn what_was_read_of_a_topic_goes_group_by_group() {
        let mut partition = Partition::new();
        let groups: Vec<String> = (0..OFFSETS_AT_ONCE).map(|n| format!("g{n}")).collect();
        for group in &groups {
            partition.commit(0, group, "a");
            partition.commit(0, group, "b");
        }
        partition.commit(0, "only a", "a");
        let (mut after, mut gone, mut calls) = (String::new(), Vec::new(), 0);
        loop {
            let call = GroupsForgetTopic { after, topic: "a".to_string() };
            let forgotten = forget_topic(&mut partition.at(0), call).unwrap();
            gone.extend(forgotten.gone);
            let Some(last) = forgotten.last else { break };
            after = last;
            calls += 1;
        }
        assert_eq!((gone, calls), (vec!["only a".to_string()], 3));
        assert!(groups.iter().all(|group| partition.read(group) == ["b"]));
    }
}
