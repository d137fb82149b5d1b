//! Stores Kafka consumer groups and their committed offsets.
//!
//! Groups are partitioned by name. Their state is opaque here and is interpreted by the group coordinator.
//! Calls that cover many groups run in the partition that the caller specifies.
//!
//! While a group has no members, it has a marker row in the offsets table under the topic `NO_TOPIC`. The
//! row's timestamp records when the last member left.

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

/// The topic of the empty-group marker row. It is not a valid topic name.
const NO_TOPIC: &str = "";
const NO_PART: i32 = -1;

/// The number of offsets after which a scan stops at the next group boundary.
const OFFSETS_PER_SCAN: usize = 1_000;

system_call! {
    /// Commits a group's offset for a topic partition.
    GroupCommit("@GroupCommit" by group) -> () {
        group: String,
        committed: CommittedOffset,
    }
}

message! {
    /// A committed offset for one topic partition.
    struct CommittedOffset {
        topic: String,
        part: i32,
        offset: i64,
        leader_epoch: i32,
        metadata: String,
    }
}

system_call! {
    /// Returns all committed offsets of a group.
    GroupOffsets("@GroupOffsets" by group) -> Vec<CommittedOffset> {
        group: String,
    }
}

system_call! {
    /// Saves a group's state and records whether it is empty. A `state` of `None` deletes the state.
    GroupSave("@GroupKeep" by group) -> () {
        group: String,
        state: Option<Bytes>,
        has_members: bool,
    }
}

system_call! {
    /// Deletes a group and its offsets.
    GroupDelete("@GroupForget" by group) -> () {
        group: String,
    }
}

system_call! {
    /// Deletes a group's offset for a topic partition.
    GroupDeleteOffset("@GroupForgetOffset" by group) -> () {
        group: String,
        topic: String,
        part: i32,
    }
}

system_call! {
    /// Lists the groups in a partition.
    GroupList("@Groups") -> Vec<StoredGroup> {}
}

message! {
    struct StoredGroup {
        group: String,
        /// The coordinator state, or `None` if the group only has offsets.
        state: Option<Bytes>,
        /// The time when the last member left, if recorded.
        empty_since_us: Option<i64>,
    }
}

system_call! {
    /// Returns up to `limit` committed offsets of the groups in a partition.
    GroupsOffsets("@GroupsOffsets") -> OffsetsPage {
        limit: u64,
    }
}

message! {
    struct OffsetsPage {
        /// The total number of offsets, including those beyond the limit.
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
    /// Expires offsets in the next batch of groups whose names sort after `after`.
    ///
    /// An offset expires once its commit and the departure of the group's last member are both older than
    /// `retention_us`. A group is deleted with its last offset. An empty group that has no offsets is deleted
    /// after `unused_retention_us`.
    GroupsExpire("@GroupsExpire") -> DeletedGroups {
        after: String,
        retention_us: i64,
        unused_retention_us: i64,
    }
}

system_call! {
    /// Deletes a topic's offsets in the next batch of groups whose names sort after `after`.
    GroupsDeleteTopic("@GroupsForgetTopic") -> DeletedGroups {
        after: String,
        topic: String,
    }
}

message! {
    /// The result of one cleanup batch.
    struct DeletedGroups {
        /// The last group scanned, or `None` if the scan is complete.
        last: Option<String>,
        /// The groups that no longer exist.
        deleted: Vec<String>,
    }
}

pub(super) fn procedures() -> Vec<Procedure> {
    vec![
        Procedure::system(commit),
        Procedure::system(offsets).read_only(),
        Procedure::system(save),
        Procedure::system(delete),
        Procedure::system(delete_offset),
        Procedure::system(list).read_only(),
        Procedure::system(all_offsets).read_only(),
        Procedure::system(expire),
        Procedure::system(delete_topic),
    ]
}

fn commit(tx: &mut Tx<'_>, GroupCommit { group, committed }: GroupCommit) -> Result<(), Abort> {
    let row = TollgateOffsets {
        group_id: &group,
        topic: &committed.topic,
        part: committed.part,
        next_offset: committed.offset,
        leader_epoch: committed.leader_epoch,
        metadata: &committed.metadata,
        at: tx.now_us(),
    };
    tx.tollgate_offsets().upsert(row)?;
    Ok(())
}

fn group_offsets<'t>(tx: &'t Tx<'_>, group: &str) -> impl Iterator<Item = TollgateOffsetsRef<'t>> + use<'t> {
    const GROUP_INDEX: usize = 0;

    let mut prefix = Vec::new();
    key::push_text(Some(group.as_bytes()), &mut prefix);
    let bound = Bound::Included(prefix.as_slice());
    let rows = tx.store().index_range(TollgateOffsets::ID, GROUP_INDEX, bound, bound);
    rows.map(TollgateOffsetsRef::from)
}

fn offsets(tx: &mut Tx<'_>, GroupOffsets { group }: GroupOffsets) -> Result<Vec<CommittedOffset>, Abort> {
    let rows = group_offsets(tx, &group).filter(|row| row.topic() != NO_TOPIC).map(|row| CommittedOffset {
        topic: row.topic().to_string(),
        part: row.part(),
        offset: row.next_offset(),
        leader_epoch: row.leader_epoch(),
        metadata: row.metadata().to_string(),
    });

    Ok(rows.collect())
}

fn save(tx: &mut Tx<'_>, GroupSave { group, state, has_members }: GroupSave) -> Result<(), Abort> {
    match &state {
        Some(state) => {
            tx.tollgate_groups().upsert(TollgateGroups { group_id: &group, state })?;
        }
        None => {
            tx.tollgate_groups().delete(&group)?;
        }
    }

    if state.is_some() && !has_members {
        let topic = NO_TOPIC.to_string();
        let metadata = String::new();
        let marker = CommittedOffset { topic, part: NO_PART, offset: 0, leader_epoch: -1, metadata };
        return commit(tx, GroupCommit { group, committed: marker });
    }

    tx.tollgate_offsets().delete(&group, NO_TOPIC, NO_PART)?;
    Ok(())
}

/// A group's offsets, as collected for cleanup.
struct ScannedGroup {
    group: String,
    /// The time when the last member left, if recorded.
    empty_since_us: Option<i64>,
    /// The topic, partition and commit time of each offset.
    offsets: Vec<(String, i32, i64)>,
}

/// Returns the next batch of groups in name order.
fn groups_after(tx: &Tx<'_>, after: &str) -> Vec<ScannedGroup> {
    const GROUP_INDEX: usize = 0;

    let mut from = Vec::new();
    key::push_text(Some(after.as_bytes()), &mut from);
    let from = Bound::Excluded(from.as_slice());
    let rows = tx.store().index_range(TollgateOffsets::ID, GROUP_INDEX, from, Bound::Unbounded);

    let mut groups: Vec<ScannedGroup> = Vec::new();
    for (count, row) in rows.map(TollgateOffsetsRef::from).enumerate() {
        if groups.last().is_none_or(|known| known.group != row.group_id()) {
            if count >= OFFSETS_PER_SCAN {
                break;
            }

            groups.push(ScannedGroup {
                group: row.group_id().to_string(),
                empty_since_us: None,
                offsets: Vec::new(),
            });
        }

        let group = groups.last_mut().expect("a group was just pushed");
        match row.topic() {
            NO_TOPIC => group.empty_since_us = Some(row.at()),
            topic => group.offsets.push((topic.to_string(), row.part(), row.at())),
        }
    }

    groups
}

fn expire(tx: &mut Tx<'_>, call: GroupsExpire) -> Result<DeletedGroups, Abort> {
    let GroupsExpire { after, retention_us, unused_retention_us } = call;
    let groups = groups_after(tx, &after);
    let now_us = tx.now_us();
    let last = groups.last().map(|scanned| scanned.group.clone());
    let mut deleted = Vec::new();

    for ScannedGroup { group, empty_since_us, offsets } in groups {
        let has_members = empty_since_us.is_none() && tx.read().tollgate_groups().find(&group).is_some();
        if has_members {
            continue;
        }

        let empty_since_us = empty_since_us.unwrap_or(i64::MIN);
        let is_old =
            |at_us: i64, max_age_us: i64| now_us.saturating_sub(at_us.max(empty_since_us)) > max_age_us;
        let mut left = offsets.len();
        let has_no_offsets = offsets.is_empty();

        for (topic, part, at_us) in offsets {
            if is_old(at_us, retention_us) {
                tx.tollgate_offsets().delete(&group, &topic, part)?;
                left -= 1;
            }
        }

        if left == 0 && (!has_no_offsets || is_old(i64::MIN, unused_retention_us)) {
            delete_group(tx, &group)?;
            deleted.push(group);
        }
    }

    Ok(DeletedGroups { last, deleted })
}

fn delete_topic(tx: &mut Tx<'_>, call: GroupsDeleteTopic) -> Result<DeletedGroups, Abort> {
    let GroupsDeleteTopic { after, topic } = call;
    let groups = groups_after(tx, &after);
    let last = groups.last().map(|scanned| scanned.group.clone());
    let mut deleted = Vec::new();

    for ScannedGroup { group, empty_since_us, offsets } in groups {
        let mut left = offsets.len();
        for (_, part, _) in offsets.iter().filter(|(name, ..)| *name == topic) {
            tx.tollgate_offsets().delete(&group, &topic, *part)?;
            left -= 1;
        }

        let is_known = empty_since_us.is_some() || tx.read().tollgate_groups().find(&group).is_some();
        if left == 0 && !is_known {
            deleted.push(group);
        }
    }

    Ok(DeletedGroups { last, deleted })
}

fn delete(tx: &mut Tx<'_>, GroupDelete { group }: GroupDelete) -> Result<(), Abort> {
    delete_group(tx, &group)
}

fn delete_group(tx: &mut Tx<'_>, group: &str) -> Result<(), Abort> {
    let keys: Vec<_> = group_offsets(tx, group).map(|row| (row.topic().to_string(), row.part())).collect();
    tx.tollgate_groups().delete(group)?;
    for (topic, part) in keys {
        tx.tollgate_offsets().delete(group, &topic, part)?;
    }

    Ok(())
}

fn delete_offset(tx: &mut Tx<'_>, call: GroupDeleteOffset) -> Result<(), Abort> {
    tx.tollgate_offsets().delete(&call.group, &call.topic, call.part)?;
    Ok(())
}

fn list(tx: &mut Tx<'_>, _: GroupList) -> Result<Vec<StoredGroup>, Abort> {
    let read = tx.read();
    let mut groups: BTreeMap<String, (Option<Bytes>, Option<i64>)> = BTreeMap::new();
    for row in read.tollgate_offsets().scan() {
        let (_, empty_since_us) = groups.entry(row.group_id().to_string()).or_default();
        if row.topic() == NO_TOPIC {
            *empty_since_us = Some(row.at());
        }
    }

    for row in read.tollgate_groups().scan() {
        groups.entry(row.group_id().to_string()).or_default().0 = Some(Bytes::copy_from_slice(row.state()));
    }

    Ok(groups
        .into_iter()
        .map(|(group, (state, empty_since_us))| StoredGroup { group, state, empty_since_us })
        .collect())
}

fn all_offsets(tx: &mut Tx<'_>, GroupsOffsets { limit }: GroupsOffsets) -> Result<OffsetsPage, Abort> {
    let mut count = tx.store().count(TollgateOffsets::ID);
    let read = tx.read();
    let mut offsets = Vec::new();
    for row in read.tollgate_offsets().scan() {
        if offsets.len() as u64 == limit {
            break;
        }
        if row.topic() == NO_TOPIC {
            count -= 1;
            continue;
        }

        offsets.push(GroupOffset {
            group: row.group_id().to_string(),
            topic: row.topic().to_string(),
            part: row.part(),
            offset: row.next_offset(),
        });
    }

    Ok(OffsetsPage { count, offsets })
}

#[cfg(test)]
mod tests {
    use super::{super::FIRST_TABLES, *};
    use crate::builtin;
    use std::sync::Arc;
    use tollgate_storage::Store;

    const DAY_US: i64 = 86_400_000_000;
    const HOUR_US: i64 = 3_600_000_000;

    /// A test partition whose calls take explicit timestamps.
    struct Partition(Store);

    impl Partition {
        fn new() -> Partition {
            Partition(Store::new(Arc::new(builtin::catalog())))
        }

        fn at(&mut self, now_us: i64) -> Tx<'_> {
            Tx::new(&mut self.0, &FIRST_TABLES, now_us, 0)
        }

        fn commit(&mut self, now_us: i64, group: &str, topic: &str) {
            let group = group.to_string();
            let topic = topic.to_string();
            let committed =
                CommittedOffset { topic, part: 0, offset: 5, leader_epoch: 0, metadata: String::new() };
            commit(&mut self.at(now_us), GroupCommit { group, committed }).unwrap();
        }

        fn save(&mut self, now_us: i64, group: &str, has_members: bool) {
            let state = Some(Bytes::from_static(&[1]));
            save(&mut self.at(now_us), GroupSave { group: group.to_string(), state, has_members }).unwrap();
        }

        /// Runs expiration, retaining offsets for a week and unused groups for an hour. Returns the deleted
        /// groups.
        fn expire(&mut self, now_us: i64) -> Vec<String> {
            let call =
                GroupsExpire { after: String::new(), retention_us: 7 * DAY_US, unused_retention_us: HOUR_US };
            expire(&mut self.at(now_us), call).unwrap().deleted
        }

        fn read(&mut self, group: &str) -> Vec<String> {
            let committed = offsets(&mut self.at(0), GroupOffsets { group: group.to_string() }).unwrap();
            committed.into_iter().map(|offset| offset.topic).collect()
        }
    }

    #[test]
    fn offsets_expire_after_last_member_leaves() {
        let mut partition = Partition::new();
        partition.commit(0, "g", "a");
        partition.save(0, "g", true);
        assert!(partition.expire(100 * DAY_US).is_empty(), "the group has members");

        partition.save(100 * DAY_US, "g", false);
        assert!(partition.expire(107 * DAY_US).is_empty());
        assert_eq!(partition.read("g"), ["a"], "the marker row must not appear as an offset");

        partition.save(107 * DAY_US, "g", true);
        assert!(partition.expire(200 * DAY_US).is_empty(), "a member rejoined");

        partition.save(200 * DAY_US, "g", false);
        assert_eq!(partition.expire(207 * DAY_US + 1), ["g"]);
        assert!(partition.read("g").is_empty());

        let mut tx = partition.at(0);
        assert_eq!(list(&mut tx, GroupList {}).unwrap(), []);
    }

    #[test]
    fn standalone_consumer_offsets_expire_individually() {
        let mut partition = Partition::new();
        partition.commit(0, "g", "a");
        partition.commit(DAY_US, "g", "b");
        assert!(partition.expire(7 * DAY_US + 1).is_empty());
        assert_eq!(partition.read("g"), ["b"]);
        assert_eq!(partition.expire(8 * DAY_US + 1), ["g"]);
    }

    #[test]
    fn group_without_offsets_expires_early() {
        let mut partition = Partition::new();
        partition.save(0, "g", false);
        assert!(partition.expire(HOUR_US).is_empty());
        assert_eq!(partition.expire(HOUR_US + 1), ["g"]);
    }

    #[test]
    fn topic_offsets_are_deleted_in_batches() {
        let mut partition = Partition::new();
        let groups: Vec<String> = (0..OFFSETS_PER_SCAN).map(|number| format!("g{number}")).collect();
        for group in &groups {
            partition.commit(0, group, "a");
            partition.commit(0, group, "b");
        }

        partition.commit(0, "only a", "a");
        let mut after = String::new();
        let mut deleted = Vec::new();
        let mut calls = 0;

        loop {
            let call = GroupsDeleteTopic { after, topic: "a".to_string() };
            let result = delete_topic(&mut partition.at(0), call).unwrap();
            deleted.extend(result.deleted);

            let Some(last) = result.last else { break };
            after = last;
            calls += 1;
        }

        assert_eq!((deleted, calls), (vec!["only a".to_string()], 3));
        assert!(groups.iter().all(|group| partition.read(group) == ["b"]));
    }
}
